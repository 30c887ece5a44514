package health

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/internal/group/history"
	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/poller"
)

// Report keeps the worker's row in events.outbox_replica up to date until ctx is done.
// `outbox status` reads the worker's host, version and current fault from that row.
//
// The first write happens when started is closed, or after a second at the latest, so a short drain
// writes nothing. started is nil for a drain. reported is called after each update.
func (m *Monitor) Report(ctx context.Context, started <-chan struct{}, reported func()) {
	select {
	case <-started:
	case <-time.After(presence.Interval):
	case <-ctx.Done():
		return
	}

	reporter := presence.NewReporter(m.db.Pool, m.Log)
	defer reporter.Withdraw(ctx)
	if started != nil { // A permanent worker supersedes the group's last drain.
		reporter.RecordRun(ctx, m.Group, presence.Run{})
	}
	report := presence.Report{
		Process:       presence.ThisProcess(),
		Group:         m.Group,
		Pooled:        m.Pooled,
		Audit:         m.Audit,
		Subscribers:   strings.Join(slices.Sorted(slices.Values(m.Dispatcher.Subscribers())), "\n"),
		Subscriptions: m.subscriptionsChecksum(),
	}
	patterns := periods.Patterns(periods.Union(slices.Concat(m.Dispatcher.Types()...), nil))
	for {
		state := m.State()
		report.Fault = state.fault
		stats := state.Poller
		report.Limits = m.limitsOf(stats.Receivers)
		report.Pauses = m.pausesOf(stats.Pauses)
		report.Session = m.db.OwnerPID()
		if m.Pooled {
			report.Session = stats.SessionPID
		}
		report.StandbyPatterns = nil
		if started != nil && !stats.Owner && stats.StopBy.IsZero() {
			report.StandbyPatterns = &patterns
		}
		if !stats.StopBy.IsZero() && stats.Handling > 0 {
			by := stats.StopBy.Add(m.Clock.Offset()).UTC().Truncate(time.Second)
			report.Stop = presence.Stop{Calls: stats.Handling, By: by}
		}
		reporter.Update(ctx, report)
		reported()
		if pause.For(ctx, presence.Interval) != nil {
			return
		}
	}
}

// limitsOf returns the receivers' adaptive rate limits, or nil if there are none.
func (m *Monitor) limitsOf(receivers []poller.Receiver) *presence.Limits {
	limits := make(presence.Limits)
	for _, r := range receivers {
		if r.Rate > 0 {
			name := groups.Stored(m.Group, r.Subscriber)
			limits[name] = presence.Limit{Rate: r.Rate, Status: presence.HTTPStatus(r.RateReason)}
		}
	}
	if len(limits) == 0 {
		return nil
	}
	return &limits
}

// pausesOf converts the pauses that receivers have requested. It returns nil if there are none.
func (m *Monitor) pausesOf(requested []poller.Pause) *presence.Pauses {
	if len(requested) == 0 {
		return nil
	}
	pauses := make(presence.Pauses)
	for _, p := range requested {
		pauses[groups.Stored(m.Group, p.Subscriber)] = presence.Pause{
			Since:        p.Since.Add(m.Clock.Offset()).UTC().Truncate(time.Second),
			Until:        p.Until.Add(m.Clock.Offset()).UTC().Truncate(time.Second).Add(time.Second),
			Status:       presence.HTTPStatus(p.Reason),
			EndsOnResume: p.EndsOnResume,
		}
	}
	return &pauses
}

// ReportRun records a completed drain, which `outbox status` shows until the group runs again.
func (m *Monitor) ReportRun(ctx context.Context, nextWithin time.Duration, waiting []string, calls *history.Recorder) {
	run := presence.Run{EndedAt: time.Now().Add(m.Clock.Offset()).UTC(), Unavailable: make(map[string]string)}
	if nextWithin > 0 {
		run.NextBy = run.EndedAt.Add(nextWithin)
	}
	for _, name := range waiting {
		if text, failed := calls.LatestError(name); failed {
			run.Unavailable[groups.Stored(m.Group, name)] = presence.HTTPStatus(text)
		}
	}
	presence.NewReporter(m.db.Pool, m.Log).RecordRun(ctx, m.Group, run)
}

// subscriptionsChecksum returns a checksum of all pairs of subscriber and event type. It does not
// depend on the order of the Subscribe calls.
func (m *Monitor) subscriptionsChecksum() uint32 {
	var subscriptions []string
	names := m.Dispatcher.Subscribers()
	for i, types := range m.Dispatcher.Types() {
		for _, eventType := range types {
			subscriptions = append(subscriptions, fmt.Sprintf("%q %q", names[i], eventType))
		}
	}
	slices.Sort(subscriptions)
	return crc32.ChecksumIEEE(fmt.Append(nil, subscriptions))
}
