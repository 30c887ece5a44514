package peers

import (
	"context"
	"errors"
	"flag"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lab/testrig/traffic"
)

const (
	// loadWarmUp is how long the load runs before the measurement starts.
	loadWarmUp = 500 * time.Millisecond
	// rollBackEvery is the number of commits per rollback, if scene.worn is set.
	rollBackEvery = 50
)

// load runs publishers in this process, and a candidate's consumers in child processes.
type load struct {
	*benchDB
	candidate
	publishers []*pgx.Conn
	consumers  []*consumerProcess
	pinger     *pgx.Conn              // as far from the server as the consumers; nil if they are near
	traffic    *traffic.Meter         // nil unless the scene is metered
	tracked    bool                   // whether the server counts the consumers' statements
	handled    map[delivery]time.Time // when each event was first handled
	firstBegin time.Time              // see setup.begin
	last       atomic.Int64           // the number of the last event
}

type delivery struct {
	group string
	event int
}

// sent is an event that was committed.
type sent struct {
	event          int
	due, committed time.Time
}

// schedule returns when the nth event of a publisher is due.
type schedule func(began time.Time, publisher, n int) time.Time

func newLoad(tb testing.TB, c candidate, publishers int) *load {
	tb.Helper()
	return newLoadBehind(tb, c, publishers, 0)
}

// newLoadBehind is newLoad with a backlog of events that wait when the consumers start.
func newLoadBehind(tb testing.TB, c candidate, publishers, backlog int) *load {
	tb.Helper()
	l := &load{benchDB: newBenchDB(tb, c), candidate: c, handled: map[delivery]time.Time{}}
	if c.scene.worn {
		execAt(tb, l.url, addDeadLetters)
	}
	if c.scene.paused {
		l.pauseFirst(tb)
	}
	address := l.addressAt(tb, c.scene.roundTrip)
	if c.scene.metered {
		address, l.traffic = l.meteredAddress(tb)
	}
	if c.scene.roundTrip > 0 {
		l.pinger = connectAt(tb, address)
	}
	address = withParameter(tb, address, "application_name", "consumer")
	if c.scene.tracked || testing.Verbose() {
		l.tracked = l.trackStatements(tb)
		address = withParameter(tb, address, trackParameter, "top")
	}
	if backlog > 0 {
		l.preload(tb, backlog)
		// The CPU time of a session that has ended cannot be read.
		address = withParameter(tb, address, "pool_max_conn_idle_time", "1h")
	}
	for range publishers {
		l.publishers = append(l.publishers, l.connect(tb))
	}
	profile := flag.Lookup("test.cpuprofile").Value.String()
	for _, group := range c.groups {
		for range max(1, c.scene.replicas) {
			l.consumers = append(l.consumers, startConsumer(tb, c, group, address, profile))
			profile = "" // Only the first process writes the file.
		}
	}
	return l
}

// run publishes by a schedule, for the warm-up and then for length. It returns the events after the
// warm-up, and their costs. The publishers pause while the meter starts, which would take seconds
// on an overloaded machine.
func (l *load) run(tb testing.TB, length time.Duration, next schedule) ([]sent, figures) {
	tb.Helper()
	l.publishFor(tb, loadWarmUp, next)
	costs := l.meter(tb)
	events, pings := l.publishFor(tb, length, next)
	f := costs(len(events))
	f["commits/s"] = float64(len(events)) / length.Seconds()
	f.addPercentiles("ping-", pings)
	return events, f
}

func (l *load) publishFor(tb testing.TB, length time.Duration, next schedule) (events []sent, pings *stats.Durations) {
	tb.Helper()
	began := time.Now()
	until := began.Add(length)
	lists := make([][]sent, len(l.publishers))
	errs := make([]error, len(l.publishers))
	var running sync.WaitGroup
	defer running.Wait()
	for i, conn := range l.publishers {
		running.Go(func() {
			for n := 0; errs[i] == nil; n++ {
				due := next(began, i, n)
				if !due.Before(until) {
					return
				}
				precise.Sleep(time.Until(due))
				event := int(l.last.Add(1))
				var committed time.Time
				committed, errs[i] = l.send(tb.Context(), conn, event)
				lists[i] = append(lists[i], sent{event, due, committed})
			}
		})
	}
	pings = l.ping(tb, until)
	running.Wait()
	err := errors.Join(errs...)
	if err != nil {
		tb.Fatal(err)
	}
	return slices.Concat(lists...), pings
}

// meter starts to measure CPU time and statements. costs ends that, after a number of events.
func (l *load) meter(tb testing.TB) (costs func(events int) figures) {
	tb.Helper()
	before := l.readCPU(tb)
	if l.tracked {
		l.resetStatements(tb)
	}
	reset := time.Now()
	return func(events int) figures {
		f := figures{}
		if l.tracked {
			l.addStatements(tb, f, reset, events)
		}
		f.addCPU(before, l.readCPU(tb), events)
		return f
	}
}

// ping measures the round trip of distant consumers, which is longer than the proxy's delay.
func (l *load) ping(tb testing.TB, until time.Time) *stats.Durations {
	tb.Helper()
	pings := &stats.Durations{}
	for l.pinger != nil && time.Now().Before(until) {
		began := time.Now()
		err := l.pinger.Ping(tb.Context())
		if err != nil {
			tb.Fatal(err)
		}
		pings.Add(time.Since(began))
		precise.Sleep(20 * time.Millisecond)
	}
	return pings
}

// send commits an event as the scene specifies, and returns the time of the acknowledgement.
func (l *load) send(ctx context.Context, conn *pgx.Conn, event int) (committed time.Time, err error) {
	if l.scene.batched {
		err = l.commitBatched(ctx, conn, event)
	} else {
		err = l.commit(ctx, conn, event)
	}
	committed = time.Now()
	if err == nil && l.scene.worn && event%rollBackEvery == 0 {
		err = l.rollBack(ctx, conn, event)
	}
	return committed, err
}

// await waits up to limit for all events to be handled by all groups, and returns those that are.
func (l *load) await(tb testing.TB, events []sent, limit time.Duration) []sent {
	tb.Helper()
	deadline := time.Now().Add(limit)
	for {
		l.collect(tb)
		arrived := slices.DeleteFunc(slices.Clone(events), func(e sent) bool {
			return slices.ContainsFunc(l.groups, func(group string) bool { return l.handled[delivery{group, e.event}].IsZero() })
		})
		if len(arrived) == len(events) || !time.Now().Before(deadline) {
			return arrived
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// collect asks the consumers which events they have handled.
func (l *load) collect(tb testing.TB) {
	tb.Helper()
	for _, p := range l.consumers {
		for _, c := range p.newCalls(tb) {
			if c.Event == firstBegin {
				l.firstBegin = time.Unix(0, c.UnixNano)
				continue
			}
			d := delivery{p.group, c.Event}
			if l.handled[d].IsZero() {
				l.handled[d] = time.Unix(0, c.UnixNano)
			}
		}
	}
}

// TestScenes checks that the benchmarks under load still run in every scene.
func TestScenes(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	for _, c := range everyScene() {
		if c.peer == "bare" { // it may miss events
			continue
		}
		if c.scene.work != tiny && c.scene.roundTrip > 0 { // only combines two other scenes
			continue
		}
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			l := newLoad(t, c, steadyPublishers)
			f := l.publishSteadily(t, 100, time.Second/2)
			_, delivered := f["deliver-p50-us"]
			if !delivered || f["p50-us"] < f["deliver-p50-us"] {
				t.Errorf("the figures are %v", f)
			}
			if f["connections"] < float64(len(l.consumers)) {
				t.Errorf("%d consumers have %v connections", len(l.consumers), f["connections"])
			}
		})
	}
}
