import json, os, psycopg

db = psycopg.connect(os.environ["DATABASE_URL"], autocommit=True)

def handle(id, event_type, data):
    """Handles each event once: docs/brokers.md has the table."""
    with db.transaction():
        added = db.execute("INSERT INTO seen (id) VALUES (%s) ON CONFLICT DO NOTHING", [id])
        if added.rowcount == 0:
            return  # a repeat
        print(event_type, json.loads(data))  # your own statements, with db
