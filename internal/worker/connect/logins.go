package connect

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

// WithLoginBackoff returns a context in which the worker's use of its pools backs off after a
// rejected login, together with its sessions at the main address.
func (db *Database) WithLoginBackoff(ctx context.Context) context.Context {
	return pgsession.WithLoginBackoff(ctx, &db.mainLogins, db.Shared, db.Spare)
}

// loginsAt returns the backoff of an address. Each has its own, because one address may reject a
// login that the other accepts.
func (db *Database) loginsAt(target *pgx.ConnConfig) *pgsession.LoginBackoff {
	if target == db.main {
		return &db.mainLogins
	}
	return &db.directLogins
}

// credentialsAt returns the function for [pgsession.LoginBackoff.Credentials].
func (db *Database) credentialsAt(target *pgx.ConnConfig) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		config, err := db.withCredentials(ctx, target)
		if err != nil {
			return "", fmt.Errorf("the pool's BeforeConnect: %w", err)
		}
		return fmt.Sprintf("%q %q %q", config.User, config.Password, pgsession.CurrentPassword(target)), nil
	}
}
