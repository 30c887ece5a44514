package presence

import (
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// Interval is how often a worker calls [Reporter.Update].
	Interval = time.Second
	// lifetime is how long a report counts that no session vouches for, and renewal how often such
	// a report is written again.
	lifetime = 30 * time.Second
	renewal  = 10 * time.Second
	// retryPause follows a write that has failed.
	retryPause = 3 * time.Second
	// writeTimeout limits a write, and withdrawTimeout the one that delays a shutdown.
	writeTimeout    = 3 * time.Second
	withdrawTimeout = time.Second
)

// Reporter keeps one worker's row up to date. It is not safe for concurrent use.
type Reporter struct {
	pool   *pgxpool.Pool
	log    zerolog.Logger
	worker uuid.UUID

	written   Report
	triedAt   time.Time // the last write, successful or not
	failing   bool
	wasFaulty bool // at the last update
}

// NewReporter returns a reporter that has written nothing yet.
func NewReporter(pool *pgxpool.Pool, log zerolog.Logger) *Reporter {
	return &Reporter{pool: pool, log: log, worker: uuid.New()}
}

// expires reports whether the report needs renewals. A pooler's session outlives its clients, so it
// does not show that a worker runs.
func (r Report) expires() bool { return r.Pooled || r.Session == 0 }

// Update writes the report if it has changed, or is about to expire. A fault counts from its second
// update on, so that a single failed statement alarms nobody.
func (r *Reporter) Update(ctx context.Context, report Report) {
	faulty := report.Fault != Fault{}
	if !r.wasFaulty {
		report.Fault = Fault{}
	}
	r.wasFaulty = faulty
	if !r.due(report) {
		return
	}
	err := r.write(ctx, report)
	if ctx.Err() != nil {
		return
	}
	switch {
	case err != nil && !r.failing:
		r.log.Warn().Err(err).Msg("report_failing: `outbox status` does not show this worker's current state")
	case err == nil && r.failing:
		r.log.Info().Msg("report_recovered")
	}
	r.written = report
	r.triedAt = time.Now()
	r.failing = err != nil
}

func (r *Reporter) due(report Report) bool {
	age := time.Since(r.triedAt)
	if r.failing {
		return age >= retryPause
	}
	return report != r.written || report.expires() && age >= renewal
}

func (r *Reporter) write(ctx context.Context, report Report) error {
	// The database's encoding may lack other characters than ASCII.
	report.Host = pgsession.Escaped(report.Host)
	report.Program = pgsession.Escaped(report.Program)
	if report.Fault.SQLState == "" { // Otherwise the server has written the reason.
		report.Fault.Reason = pgsession.Escaped(report.Fault.Reason)
	}
	text, err := json.Marshal(report)
	if err != nil {
		return err
	}
	params := eventsdb.WriteReportParams{Worker: r.worker, SessionPid: report.Session, Report: string(text)}
	if report.expires() {
		params.LifetimeS = lifetime.Seconds()
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	return pgsession.EvenIfFull(ctx, r.pool, func(conn *pgx.Conn) error {
		err := eventsdb.New(pgsession.Statements(conn)).WriteReport(ctx, params)
		if errtext.SQLState(err) == errtext.ReadOnlyTransaction && leftReadOnly(ctx, conn) {
			return pgsession.Within(ctx, conn, pgsession.ReadWrite, func(tx pgx.Tx) error {
				return eventsdb.New(pgsession.Statements(tx)).WriteReport(ctx, params)
			})
		}
		return err
	})
}

// leftReadOnly reports whether a read-only session has outlived the setting that made it so, as a
// pooler's sessions do. Operators cannot see that, so the report overrides the session's default.
// It never overrides a setting that is still in force.
func leftReadOnly(ctx context.Context, conn *pgx.Conn) bool {
	self := incident.Workers{Roles: []string{conn.Config().User}}
	setting, err := incident.FindReadOnly(ctx, eventsdb.New(pgsession.Statements(conn)), self)
	return err == nil && setting == nil
}

// Withdraw deletes a report that would outlive its worker. ctx may have ended.
func (r *Reporter) Withdraw(ctx context.Context) {
	if r.triedAt.IsZero() || !r.written.expires() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer cancel()
	_ = eventsdb.New(pgsession.Statements(r.pool)).DeleteReport(ctx, r.worker) // Otherwise it expires.
}
