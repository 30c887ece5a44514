-- name: CreateOrder :one
INSERT INTO orders (total) VALUES ($1) RETURNING id;

-- name: CreateInvoice :exec
INSERT INTO invoices (order_id) VALUES ($1);

-- name: PublishEvent :exec
SELECT events.publish(@aggregate_type::text, @aggregate_key::text, @event_type::text, @data::jsonb);
