// npm install postgres redis
import { createClient } from 'redis'
import { handle } from './handle.mjs'

const client = await createClient({ url: 'redis://localhost:6379' }).connect()
const key = 'outbox.event.order'
for (let id = '0'; ;) { // first what it got before the restart, then what is new
  const streams = await client.xReadGroup('billing', 'billing-1', { key, id }, { BLOCK: 2000 })
  const messages = streams?.[0].messages ?? []
  for (const m of messages) {
    await handle(m.message.id, m.message.eventType, m.message.data)
    await client.xAck(key, 'billing', m.id)
  }
  if (messages.length === 0) id = '>'
}
