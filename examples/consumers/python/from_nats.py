# pip install 'psycopg[binary]' nats-py
import asyncio, nats
from nats.js.api import ConsumerConfig
from handle import handle

async def main():
    connection = await nats.connect("nats://localhost:4222", max_reconnect_attempts=-1)
    consumer = await connection.jetstream().pull_subscribe(
        "outbox.event.order.*", durable="billing", stream="OUTBOX",
        config=ConsumerConfig(max_ack_pending=1))
    while True:
        try:
            [m] = await consumer.fetch()
        except nats.errors.TimeoutError:  # nothing new
            continue
        handle(m.headers["id"], m.headers["eventType"], m.data)
        await m.ack()

asyncio.run(main())
