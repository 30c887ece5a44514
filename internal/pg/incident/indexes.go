package incident

import (
	"context"
	"fmt"
	"strings"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// findInvalidIndexes returns one incident for all invalid indexes, or nil if there are none.
func findInvalidIndexes(ctx context.Context, q *eventsdb.Queries, workers Workers) (*Incident, error) {
	indexes, err := q.InvalidIndexes(ctx, workers.tables())
	if err != nil {
		return nil, fmt.Errorf("check for invalid indexes: %w", err)
	}
	if len(indexes) == 0 {
		return nil, nil
	}
	role := "the table's owner"
	var statements []string
	for _, index := range indexes {
		// Rebuild the index, unless it is only a leftover copy of another one.
		verb := "REINDEX"
		if index.Leftover {
			verb = "DROP"
		}
		if index.Toast {
			role = "a superuser" // Only superusers may use schema pg_toast.
		}
		statements = append(statements, verb+" INDEX CONCURRENTLY "+index.Name+";")
	}
	title := "Index " + indexes[0].Name + " is invalid"
	if len(indexes) > 1 {
		title = fmt.Sprintf("Index %s and %d more are invalid", indexes[0].Name, len(indexes)-1)
	}
	return &Incident{
		Kind:     InvalidIndex,
		Title:    title,
		Text:     "A REINDEX or CREATE INDEX CONCURRENTLY was interrupted. No query can use an invalid index, but writes may still pay for it.",
		Remedies: []Remedy{{"Run this in psql as " + role + ", outside of a transaction. It blocks no publisher", strings.Join(statements, " ")}},
	}, nil
}
