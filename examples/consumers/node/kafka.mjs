// npm install postgres kafkajs
import { Kafka } from 'kafkajs'
import { handle } from './handle.mjs'

const consumer = new Kafka({ brokers: ['localhost:9092'] }).consumer({ groupId: 'billing' })
await consumer.subscribe({ topic: 'outbox.event.order', fromBeginning: true })
consumer.on('consumer.crash', ({ payload }) => payload.restart || process.exit(1))
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, () => consumer.disconnect().then(() => process.exit())) // leaves the group
}
await consumer.run({
  eachMessage: ({ message: { headers, value } }) =>
    handle(headers.id.toString(), headers.eventType.toString(), value),
})
