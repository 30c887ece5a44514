# pip install 'psycopg[binary]' redis
import redis
from handle import handle

client = redis.Redis.from_url("redis://localhost:6379", decode_responses=True, retry=None)
stream, start = "outbox.event.order", "0"  # first what it got before the restart, then what is new
while True:
    answer = dict(client.xreadgroup("billing", "billing-1", {stream: start}, block=2000))
    messages = answer.get(stream, [])
    for message_id, fields in messages:
        handle(fields["id"], fields["eventType"], fields["data"])
        client.xack(stream, "billing", message_id)
    if not messages:
        start = ">"
