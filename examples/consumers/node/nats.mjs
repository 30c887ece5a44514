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
for await (const m of await consumer.consume()) {
  await handle(m.headers.get('id'), m.headers.get('eventType'), m.string())
  m.ack()
}
