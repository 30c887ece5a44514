package incident

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// FindReadOnly returns an incident if a setting makes the workers' new sessions read-only, and nil
// otherwise. It ignores the settings of the caller's own role, because a monitoring role is often
// read-only on purpose.
func FindReadOnly(ctx context.Context, q *eventsdb.Queries, workers Workers) (*Incident, error) {
	roles := workers.Roles
	if len(roles) == 0 {
		roles = []string{""}
	}
	settings, err := q.ReadOnlyDefaults(ctx, roles)
	if err != nil {
		return nil, fmt.Errorf("check for a read-only default: %w", err)
	}
	if len(settings) == 0 {
		return nil, nil
	}
	s := settings[0]
	role := pgx.Identifier{s.Role}.Sanitize()
	database := pgx.Identifier{s.Database}.Sanitize()
	var subject, command string
	switch {
	case s.OfServer:
		subject = "The server"
		command = "ALTER SYSTEM SET default_transaction_read_only = off; SELECT pg_reload_conf();"
	case s.Role != "" && s.InDatabase:
		subject = "Role " + role
		command = AllowWrites("ROLE " + role + " IN DATABASE " + database)
	case s.Role != "":
		subject = "Role " + role
		command = AllowWrites("ROLE " + role)
	case s.InDatabase:
		subject = "The database"
		command = AllowWrites("DATABASE " + database)
	default:
		subject = "The server"
		command = AllowWrites("ROLE ALL")
	}
	return &Incident{
		Kind:  ReadOnly,
		Title: subject + " is read-only",
		Text: "default_transaction_read_only is on, so new sessions can neither publish nor mark events. " +
			"Do not restart the workers: that repeats the events that they could not mark.",
		Remedies: []Remedy{{"Providers set this when the disk is full, and during maintenance. Once the reason is gone, run this, and let any pooler reconnect", command}},
		StopsAll: s.Role == "" || len(roles) == 1,
	}, nil
}

// AllowWrites returns the SQL that turns off default_transaction_read_only for object, such as
// "ROLE app". The SQL also works in a session that is itself read-only.
func AllowWrites(object string) string {
	return "BEGIN READ WRITE; ALTER " + object + " SET default_transaction_read_only = off; COMMIT;"
}
