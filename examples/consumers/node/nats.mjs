// npm install postgres @nats-io/jetstream @nats-io/transport-node
import { connect } from '@nats-io/transport-node'
import { jetstream, jetstreamManager } from '@nats-io/jetstream'
import { handle } from './handle.mjs'

const connection = await connect({ servers: 'localhost:4222', maxReconnectAttempts: -1 })
await (await jetstreamManager(connection)).consumers.add('OUTBOX', {
  durable_name: 'billing', filter_subject: 'outbox.event.order.*',
  ack_policy: 'explicit', max_ack_pending: 1,
})
const consumer = await jetstream(connection).consumers.get('OUTBOX', 'billing')
const messages = await consumer.consume()
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => messages.stop())
for await (const m of messages) {
  await handle(m.headers.get('id'), m.headers.get('eventType'), m.string())
  m.ack()
}
await connection.drain() // sends the last acknowledgement
process.exit()
