// npm install postgres amqplib
import amqp from 'amqplib'
import { handle } from './handle.mjs'

const connection = await amqp.connect('amqp://guest:guest@localhost:5672/')
connection.on('close', () => process.exit(1))
const channel = await connection.createChannel()
await channel.prefetch(1) // else it handles many at once
await channel.consume('orders', async m => {
  await handle(m.properties.messageId, m.properties.type, m.content)
  channel.ack(m)
})
