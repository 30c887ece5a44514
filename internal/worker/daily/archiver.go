package daily

import (
	"context"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/values"
)

// archiver deletes old events once a day while this worker is the owner.
type Archiver struct {
	At       TimeOfDay
	IsKeeper func() bool
	Archive  func(context.Context) (admin.Archived, error)
	Log      zerolog.Logger
}

// run archives until ctx ends. What an interrupted archive leaves, the next day's deletes.
func (a *Archiver) Run(ctx context.Context) {
	for {
		timer := time.NewTimer(time.Until(a.At.after(time.Now())))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
		if a.IsKeeper() {
			a.RunOnce(ctx)
		}
	}
}

func (a *Archiver) RunOnce(ctx context.Context) {
	began := time.Now()
	archived, err := a.Archive(ctx)
	archived.Log(a.Log, err, time.Since(began))
}

// daily is a time of the day.
type TimeOfDay struct {
	hour, minute int
	zone         *time.Location
}

// Parse reads a time such as 04:00 and the IANA name of a time zone ("" is UTC).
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

// after returns the next such time after t. If a change of the clocks skips it, it is an hour off.
func (d TimeOfDay) after(t time.Time) time.Time {
	year, month, day := t.In(d.zone).Date()
	for ; ; day++ {
		if next := time.Date(year, month, day, d.hour, d.minute, 0, 0, d.zone); next.After(t) {
			return next
		}
	}
}
