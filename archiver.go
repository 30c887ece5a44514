package outbox

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/values"
)

// archiver deletes old events once a day while this worker is the owner.
type archiver struct {
	at      daily
	owner   func() bool
	archive func(context.Context) (admin.Archived, error)
	log     zerolog.Logger
}

// run archives until ctx ends. What an interrupted archive leaves, the next day's deletes.
func (a *archiver) run(ctx context.Context) {
	for {
		timer := time.NewTimer(time.Until(a.at.after(time.Now())))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
		if a.owner() {
			a.once(ctx)
		}
	}
}

func (a *archiver) once(ctx context.Context) {
	began := time.Now()
	archived, err := a.archive(ctx)
	archived.Log(a.log, err, time.Since(began))
}

// daily is a time of the day.
type daily struct {
	hour, minute int
	zone         *time.Location
}

// parseDaily reads a time such as 04:00 and the IANA name of a time zone ("" is UTC).
func parseDaily(at, zone string) (daily, error) {
	hour, minute, err := values.TimeOfDay(at)
	if err != nil {
		return daily{}, fmt.Errorf("ArchiveAt: %q %w", at, err)
	}
	location, err := time.LoadLocation(zone)
	if err != nil {
		return daily{}, fmt.Errorf("ArchiveZone: %q is not a time zone, such as Europe/Berlin", zone)
	}
	return daily{hour, minute, location}, nil
}

// after returns the next such time after t. If a change of the clocks skips it, it is an hour off.
func (d daily) after(t time.Time) time.Time {
	year, month, day := t.In(d.zone).Date()
	for ; ; day++ {
		if next := time.Date(year, month, day, d.hour, d.minute, 0, 0, d.zone); next.After(t) {
			return next
		}
	}
}
