package presence

import (
	"context"
	"time"

	"github.com/google/uuid"
)

// Run describes a group's last completed drain. Its report outlives the worker. Times are by the
// database's clock.
type Run struct {
	EndedAt time.Time `json:"ended_at"`
	// NextBy is the declared deadline for the next run, or zero.
	NextBy time.Time `json:"next_by,omitzero"`
	// Unavailable holds the last [HTTPStatus] of each subscriber whose receiver was unavailable.
	Unavailable map[string]string `json:"unavailable,omitempty"`
}

const (
	// endedSession is the session of a run's report. It is neither a pid nor 0, so no release takes
	// the report for that of a running worker.
	endedSession = -1
	// runTTL is how long a run's report is kept after its end, or after its deadline if it has one.
	runTTL = 7 * 24 * time.Hour
)

// RecordRun replaces the report of the group's last run. If run has neither a deadline nor an
// unavailable receiver, it only deletes the previous report.
func (r *Reporter) RecordRun(ctx context.Context, group string, run Run) {
	row := uuid.NewSHA1(uuid.Nil, []byte(group))
	if run.NextBy.IsZero() && len(run.Unavailable) == 0 {
		r.delete(ctx, row)
		return
	}
	lifetime := max(0, run.NextBy.Sub(run.EndedAt)) + runTTL
	err := r.write(ctx, row, Report{Session: endedSession, Group: group, LastRun: &run}, lifetime)
	if err != nil {
		r.log.Warn().Err(err).Msg("report_failing: `outbox status` does not show this run")
	}
}
