# pip install 'psycopg[binary]' 'pika<2'
import pika
from handle import handle

connection = pika.BlockingConnection(pika.URLParameters("amqp://guest:guest@localhost:5672/"))
channel = connection.channel()
channel.basic_qos(prefetch_count=1)
for method, properties, body in channel.consume("orders"):
    handle(properties.message_id, properties.type, body)
    channel.basic_ack(method.delivery_tag)
