package incident

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// NoConnectionAdvice is the advice to print when a connection limit keeps the caller itself from
// connecting.
const NoConnectionAdvice = "close some, or raise its max_connections or the CONNECTION LIMIT. " +
	"To see which program holds them, run `outbox doctor` as a superuser, who may still connect"

// spareConnections is how many connections a remedy frees: enough for a worker and an operator.
const spareConnections = 15

// findConnectionLimit returns an incident if the server, the database or a role has reached its
// connection limit, and nil otherwise.
func findConnectionLimit(ctx context.Context, q *eventsdb.Queries, _ Workers) (*Incident, error) {
	limits, err := q.ReachedConnectionLimits(ctx)
	if err != nil {
		return nil, fmt.Errorf("check the connection limits: %w", err)
	}
	if len(limits) == 0 {
		return nil, nil
	}
	limit := limits[0]
	program := cmp.Or(redact.Addresses(limit.Application), "a program without a name")
	found := &Incident{
		Kind:  Connections,
		Title: "The server has no connection left",
		Text: fmt.Sprintf("%d of %d connections are in use, %d of them by %s (user %s). Open sessions keep working, but a worker or publisher that needs another one has to wait.",
			limit.Used, limit.Allowed, limit.Connections, program, limit.UserName),
	}
	if limit.Scope != "server" {
		name := pgx.Identifier{limit.Name}.Sanitize()
		raised := (limit.Used + spareConnections + 9) / 10 * 10 // rounded up to a multiple of 10
		found.Title = "The " + limit.Scope + " " + name + " has no connection left"
		found.Remedies = append(found.Remedies, Remedy{
			When:    "Raise the limit",
			Command: fmt.Sprintf("ALTER %s %s CONNECTION LIMIT %d;", strings.ToUpper(limit.Scope), name, raised),
		})
	}
	if len(limit.Idle) == 0 {
		found.Remedies = append(found.Remedies, Remedy{"Stop that program, or shrink its pool. Then check", "outbox status"})
		return found, nil
	}
	var pids []string
	for _, pid := range limit.Idle[:min(len(limit.Idle), spareConnections)] {
		pids = append(pids, strconv.Itoa(int(pid)))
	}
	found.Remedies = append(found.Remedies, Remedy{
		When:    "Shrink that program's pool. To free connections now, end its idle sessions",
		Command: "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state = 'idle' AND pid IN (" + strings.Join(pids, ", ") + ");",
	})
	return found, nil
}
