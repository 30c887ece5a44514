package preflight

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Obstacle is a property of the server or the role that silently hinders a worker.
type Obstacle struct {
	Name  string // the name of the log event, if there is one
	Check string // the `outbox doctor` check that reports the obstacle
	Text  string // the description
	Do    string // the SQL that resolves or diagnoses the obstacle
	Stops bool   // true if a worker would miss events, or lose its protections
}

// notifyQueueThreshold is the fill ratio at which the notification queue becomes an obstacle.
// PostgreSQL starts to warn at the same level.
const notifyQueueThreshold = 0.5

// Obstacles returns the obstacles for a worker that uses the same role as q. If includeWorkers is
// true, it also checks row-level security for the roles of the connected workers.
func Obstacles(ctx context.Context, q *eventsdb.Queries, includeWorkers bool) (list []Obstacle, err error) {
	var tables []eventsdb.RowSecurityRow
	var s eventsdb.ObstaclesRow
	policies := eventsdb.RowSecurityParams{Commands: []string{"r", "a", "w", "d"}, Workers: includeWorkers}
	err = batch.Do(ctx,
		batch.Named("check row-level security", batch.With(&tables, q.RowSecurity, policies)),
		batch.Named("read the server's settings", batch.Into(&s, q.Obstacles)),
	)
	if err != nil {
		return nil, err
	}
	for _, t := range tables {
		role := pgx.Identifier{t.Role}.Sanitize()
		verb := "can keep some"
		if t.Closed {
			verb = "keeps all"
		}
		list = append(list, Obstacle{
			Check: "privileges",
			Stops: true,
			Text:  fmt.Sprintf("row-level security %s rows of events.%s from role %s", verb, t.Name, role),
			Do:    fmt.Sprintf("CREATE POLICY %[2]s ON events.%[1]s TO %[2]s USING (true);", t.Name, role),
		})
	}

	login := pgx.Identifier{s.Login}.Sanitize()
	if s.ReadOnly {
		list = append(list, Obstacle{
			Name:  "read_only",
			Check: "privileges",
			Text:  "default_transaction_read_only is on, so a worker cannot mark events as published",
			Do:    incident.AllowWrites("ROLE " + login),
		})
	}
	if !s.Tracked {
		list = append(list, Obstacle{
			Name:  "activity_hidden",
			Check: "workers",
			Text:  "track_activities is off, so a hung worker goes undetected, and its events wait",
			Do:    fmt.Sprintf("ALTER ROLE %s SET track_activities = on;", login),
		})
	}
	if s.TriggersOff {
		list = append(list, Obstacle{
			Check: "schema",
			Stops: true,
			Text:  pgsession.ErrTriggersOff.Error(),
			Do:    fmt.Sprintf("ALTER DATABASE %s SET session_replication_role = origin;", pgx.Identifier{s.Database}.Sanitize()),
		})
	}
	if s.NotifyQueue >= notifyQueueThreshold {
		list = append(list, Obstacle{
			Name:  "notify_queue_full",
			Check: "notifications",
			Text:  fmt.Sprintf("the queue of notifications is %.0f%% full: a session listens, and does not read", 100*s.NotifyQueue),
			Do:    "SELECT pid, application_name FROM pg_stat_activity WHERE state LIKE 'idle in%' ORDER BY xact_start;",
		})
	}
	return list, nil
}

// CheckObstacles returns an error for the first obstacle that stops workers, and logs the
// obstacles before it as warnings.
func CheckObstacles(ctx context.Context, q *eventsdb.Queries, log zerolog.Logger) error {
	list, err := Obstacles(ctx, q, false)
	for _, o := range list {
		if o.Stops && o.Check == "privileges" {
			return fmt.Errorf("%w: %s; as the owner of the schema, run %s", audit.ErrPrivileges, o.Text, o.Do)
		}
		if o.Stops {
			return fmt.Errorf("%s: run %s", o.Text, o.Do)
		}
		log.Warn().Str("do", o.Do).Msg(o.Name + ": " + o.Text)
	}
	return err
}
