// npm install express@5 postgres standardwebhooks
// node receiver.mjs
import express from 'express'
import postgres from 'postgres'
import { Webhook } from 'standardwebhooks'

const db = postgres(process.env.DATABASE_URL)
const webhook = new Webhook(process.env.WEBHOOK_SECRET)
const app = express()

app.post('/events', express.raw({ type: '*/*', limit: '10mb' }), async (req, res) => {
  const { 'webhook-id': id, 'ce-type': type } = req.headers
  try {
    webhook.verify(req.body, req.headers, { jsonParse: false })
  } catch (error) {
    return res.status(401).send(error.message)
  }
  // An event that an inbox has received can have binary data.
  const data = req.is('json') ? JSON.parse(req.body) : req.body
  await db.begin(async tx => {
    const added = await tx`INSERT INTO seen (id) VALUES (${id}) ON CONFLICT DO NOTHING`
    if (added.count === 0) return // a repeat
    console.log(type, data) // your own statements, with tx
  })
  res.sendStatus(204)
})

app.listen(3000)
