package recipes

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
)

// publishOnce publishes m, unless an event was already published with this key.
func publishOnce(ctx context.Context, tx pgx.Tx, key string, m outbox.Message) error {
	const claim = "INSERT INTO published_keys (key) VALUES ($1) ON CONFLICT DO NOTHING"
	claimed, err := tx.Exec(ctx, claim, key)
	if err != nil || claimed.RowsAffected() == 0 {
		return err
	}
	_, err = outbox.Publish(ctx, tx, m)
	return err
}
