-- name: InsertTransfer :exec
INSERT INTO billing.transfers (id, subscription_id, amount) VALUES ($1, $2, $3);

-- name: InsertLedgerEntry :exec
-- The poller and the worker can both get an event, so a second insert does nothing.
INSERT INTO billing.ledger (transfer_id, amount) VALUES ($1, $2) ON CONFLICT DO NOTHING;

-- name: CopyToAudit :exec
INSERT INTO audit.events (outbox_id, event_type, payload)
SELECT e.id, e.event_type, e.payload FROM events.outbox e WHERE e.id = $1
ON CONFLICT DO NOTHING;
