# pip install fastapi uvicorn 'psycopg[binary,pool]' standardwebhooks
# uvicorn receiver:app --port 3000
import json
import os

from fastapi import Depends, FastAPI, Header, HTTPException, Request
from psycopg_pool import ConnectionPool
from standardwebhooks import Webhook, WebhookVerificationError

db = ConnectionPool(os.environ["DATABASE_URL"])
webhook = Webhook(os.environ["WEBHOOK_SECRET"])
app = FastAPI()

async def verified(request: Request):
    body = await request.body()
    try:
        webhook.verify(body, dict(request.headers), json_parse=False)
    except WebhookVerificationError as error:
        raise HTTPException(401, str(error))
    if request.headers.get("content-type") == "application/json":
        return json.loads(body)
    return body  # binary data that an inbox has received

@app.post("/events")
def receive(data=Depends(verified), webhook_id: str = Header(), ce_type: str = Header()):
    with db.connection() as tx:
        added = tx.execute("INSERT INTO seen (id) VALUES (%s) ON CONFLICT DO NOTHING", [webhook_id])
        if added.rowcount == 0:
            return  # a repeat
        print(ce_type, data)  # your own statements, with tx
