import postgres from 'postgres'

const db = postgres(process.env.DATABASE_URL)

// Handles each event once: docs/brokers.md has the table.
export const handle = (id, type, data) => db.begin(async tx => {
  const added = await tx`INSERT INTO seen (id) VALUES (${id}) ON CONFLICT DO NOTHING`
  if (added.count === 0) return // a repeat
  console.log(type, JSON.parse(data)) // your own statements, with tx
})
