# pip install 'psycopg[binary]' confluent-kafka
import atexit, signal, sys
from confluent_kafka import Consumer, KafkaException
from handle import handle

consumer = Consumer({"bootstrap.servers": "localhost:9092", "group.id": "billing",
                     "auto.offset.reset": "earliest", "enable.auto.offset.store": False})
consumer.subscribe(["outbox.event.order"])
atexit.register(consumer.close)  # leaves the group
signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # by default, SIGTERM skips atexit
while True:
    message = consumer.poll(1)
    if message is None:
        continue
    if message.error():
        raise KafkaException(message.error())
    headers = dict(message.headers())
    handle(headers["id"].decode(), headers["eventType"].decode(), message.value())
    consumer.store_offsets(message)  # the client commits it soon after
