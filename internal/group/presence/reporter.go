package presence

import (
	"context"
	"encoding/json"
	"reflect"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// Interval is how often a worker calls [Reporter.Update].
	Interval = time.Second
	// reportTTL is how long a report stays valid if no session proves that its worker is alive.
	reportTTL = 30 * time.Second
	// renewInterval is how often such a report is rewritten.
	renewInterval = 10 * time.Second
	// retryDelay is the wait after a failed write.
	retryDelay = 3 * time.Second
	// writeTimeout limits one write.
	writeTimeout = 3 * time.Second
	// withdrawTimeout limits the deletion of the report, which delays a shutdown.
	withdrawTimeout = time.Second
)

// Reporter keeps one worker's row up to date. It is not safe for concurrent use.
type Reporter struct {
	pool   pgsession.Pool
	log    zerolog.Logger
	worker uuid.UUID

	written   Report    // the report of the last write, successful or not
	triedAt   time.Time // the time of that write
	failing   bool      // true if that write failed
	wasFaulty bool      // true if the previous Update had a fault
	limitsAt  time.Time // when the reported limits last changed
}

// NewReporter returns a reporter that has written nothing yet.
func NewReporter(pool pgsession.Pool, log zerolog.Logger) *Reporter {
	return &Reporter{pool: pool, log: log, worker: uuid.New()}
}

// expires reports whether the report must be renewed periodically. A pooler's session outlives its
// clients, so it does not prove that the worker is alive.
func (r Report) expires() bool { return r.Pooled || r.Session == 0 }

// Update writes the report if it has changed or is about to expire. It includes a fault only if the
// previous update also had one, so that a single failed statement raises no alarm.
func (r *Reporter) Update(ctx context.Context, report Report) {
	faulty := report.Fault != Fault{}
	if !r.wasFaulty {
		report.Fault = Fault{}
	}
	r.wasFaulty = faulty
	if time.Since(r.limitsAt) < limitsInterval || reflect.DeepEqual(report.Limits, r.written.Limits) {
		report.Limits = r.written.Limits
	}
	if reflect.DeepEqual(report.Pauses, r.written.Pauses) {
		report.Pauses = r.written.Pauses
	}
	if !r.needsWrite(report) {
		return
	}
	if report.Limits != r.written.Limits {
		r.limitsAt = time.Now()
	}

	var lifetime time.Duration
	if report.expires() {
		lifetime = reportTTL
	}
	err := r.write(ctx, r.worker, report, lifetime)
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

func (r *Reporter) needsWrite(report Report) bool {
	age := time.Since(r.triedAt)
	if r.failing {
		return age >= retryDelay
	}
	return report != r.written || report.expires() && age >= renewInterval
}

// write stores a report. With a lifetime of 0, it is valid for as long as its session exists.
func (r *Reporter) write(ctx context.Context, row uuid.UUID, report Report, lifetime time.Duration) error {
	// The database's encoding may not support non-ASCII characters.
	report.Host = pgsession.Escaped(report.Host)
	report.Program = pgsession.Escaped(report.Program)
	if report.Fault.SQLState == "" { // The server's own messages need no escaping.
		report.Fault.Reason = pgsession.Escaped(report.Fault.Reason)
	}
	text, err := json.Marshal(report)
	if err != nil {
		return err
	}
	params := eventsdb.WriteReportParams{Worker: row, SessionPid: report.Session, Report: string(text), LifetimeS: lifetime.Seconds()}

	ctx, cancel := timeout.PerWait(ctx, writeTimeout)
	defer cancel()
	return pgsession.EvenIfFull(ctx, r.pool, func(conn *pgx.Conn) error {
		err := eventsdb.New(pgsession.Statements(conn)).WriteReport(ctx, params)
		if errtext.SQLState(err) == errtext.ReadOnlyTransaction && isStaleReadOnly(ctx, conn) {
			return pgsession.Within(ctx, conn, pgsession.ReadWrite, func(tx pgx.Tx) error {
				return eventsdb.New(pgsession.Statements(tx)).WriteReport(ctx, params)
			})
		}
		return err
	})
}

// isStaleReadOnly reports whether the setting that made a session read-only has since been removed.
// A pooler's sessions can stay read-only in this way, which operators cannot see. So in this case
// the reporter writes its report in a READ WRITE transaction. It never overrides a setting that is
// still in effect.
func isStaleReadOnly(ctx context.Context, conn *pgx.Conn) bool {
	self := incident.Workers{Roles: []string{conn.Config().User}}
	setting, err := incident.FindReadOnly(ctx, eventsdb.New(pgsession.Statements(conn)), self)
	return err == nil && setting == nil
}

// Withdraw deletes the report at shutdown, unless the report ends with the worker's session anyway.
// It works even if ctx is already cancelled.
func (r *Reporter) Withdraw(ctx context.Context) {
	if r.triedAt.IsZero() || !r.written.expires() {
		return
	}
	r.delete(context.WithoutCancel(ctx), r.worker)
}

func (r *Reporter) delete(ctx context.Context, row uuid.UUID) {
	ctx, cancel := timeout.PerWait(ctx, withdrawTimeout)
	defer cancel()
	// If the deletion fails, the report expires on its own.
	_ = eventsdb.New(pgsession.Statements(r.pool)).DeleteReport(ctx, row)
}
