# pip install 'psycopg[binary]' nats-py
import asyncio, nats, signal
from nats.js.api import ConsumerConfig
from handle import handle

async def main():
    connection = await nats.connect("nats://localhost:4222", max_reconnect_attempts=-1)
    consumer = await connection.jetstream().pull_subscribe(
        "outbox.event.order.*", durable="billing", stream="OUTBOX",
        config=ConsumerConfig(max_ack_pending=1))
    stopping = asyncio.Event()
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, lambda *_: stopping.set())
    while not stopping.is_set():
        try:
            [m] = await consumer.fetch()
        except nats.errors.TimeoutError:  # nothing new
            continue
        handle(m.headers["id"], m.headers["eventType"], m.data)
        await m.ack()
    await connection.close()  # sends the last acknowledgement

asyncio.run(main())
