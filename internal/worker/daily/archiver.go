// Package daily runs a worker's archive, which deletes old events, at a fixed time each day.
package daily

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/values"
)

// Archiver calls Archive once a day, at the time At.
type Archiver struct {
	At TimeOfDay
	// IsLeader reports whether this worker is the leader among its replicas. The others skip the
	// archive.
	IsLeader func() bool
	Archive  func(context.Context) (admin.Archived, error)
	// Overdue reports whether the archive has evidently been missed: see [Overdue].
	Overdue func(context.Context) (bool, error)
	Log     zerolog.Logger
}

// Run archives daily until ctx is done. If an archive fails or is interrupted, the next day's run
// deletes the remaining events.
func (a *Archiver) Run(ctx context.Context) {
	for pause.For(ctx, time.Until(a.At.after(time.Now()))) == nil {
		if a.IsLeader() {
			a.RunOnce(ctx)
		}
	}
}

// WarnIfMissed logs a warning if the archive is overdue. It does not make up for the missed runs,
// because a mistyped retention would then delete events as soon as it is deployed.
func (a *Archiver) WarnIfMissed(ctx context.Context) {
	overdue, _ := a.Overdue(ctx) // The archive runs the same queries, and reports their errors.
	if overdue {
		a.Log.Warn().Time("next_at", a.At.after(time.Now())).
			Msg("archive_overdue: events have outlived the retention by more than a week; " +
				"keep a worker running at the archive's time, or run `outbox archive` from cron")
	}
}

// RunOnce archives now and logs the result.
func (a *Archiver) RunOnce(ctx context.Context) {
	began := time.Now()
	archived, err := a.Archive(ctx)
	archived.Log(a.Log, err, time.Since(began))
}

// TimeOfDay is a wall-clock time in a time zone.
type TimeOfDay struct {
	hour, minute int
	zone         *time.Location
}

// Parse parses a time such as "04:00" and the IANA name of a time zone. An empty zone means UTC.
// Errors name the corresponding field of outbox.Config.
func Parse(at, zone string) (TimeOfDay, error) {
	hour, minute, err := values.TimeOfDay(at)
	if err != nil {
		return TimeOfDay{}, fmt.Errorf("ArchiveAt: %q %w", at, err)
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		return TimeOfDay{}, fmt.Errorf("ArchiveZone: %q is not a time zone, such as Europe/Berlin", zone)
	}
	return TimeOfDay{hour, minute, location}, nil
}

// after returns the first occurrence of d after t. On a day when daylight saving time skips d, the
// result is off by an hour.
func (d TimeOfDay) after(t time.Time) time.Time {
	year, month, day := t.In(d.zone).Date()
	for ; ; day++ {
		if next := time.Date(year, month, day, d.hour, d.minute, 0, 0, d.zone); next.After(t) {
			return next
		}
	}
}
