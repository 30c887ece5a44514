package peers

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/measure/precise"
)

const (
	// loadWarmUp is how long the load runs before the measurement starts.
	loadWarmUp = 500 * time.Millisecond
	// rollBackEvery is the number of commits per rollback, if scene.worn is set.
	rollBackEvery = 50
)

// load runs publishers in this process, and a candidate's consumers in child processes.
type load struct {
	*bed
	scene      scene
	publishers []*pgx.Conn
	consumers  []*consumerProcess
	handled    map[int]time.Time // when each event first reached a handler
}

// sent is an event that was committed.
type sent struct {
	event          int
	due, committed time.Time
}

// schedule returns the nth event of a publisher, and when it is due.
type schedule func(began time.Time, publisher, n int) (event int, due time.Time)

func newLoad(tb testing.TB, c candidate, publishers int) *load {
	tb.Helper()
	l := &load{bed: newBed(tb, c), scene: c.scene, handled: map[int]time.Time{}}
	if c.scene.worn {
		execAt(tb, l.url, addDeadLetters)
	}
	for range max(1, c.scene.replicas) {
		l.consumers = append(l.consumers, l.startConsumer(tb, c))
	}
	for range publishers {
		l.publishers = append(l.publishers, l.connect(tb))
	}
	return l
}

// run publishes by a schedule, for the warm-up and then for length. It returns the events that were
// due after the warm-up, and their CPU time.
func (l *load) run(tb testing.TB, length time.Duration, next schedule) ([]sent, figures) {
	tb.Helper()
	began := time.Now()
	from := began.Add(loadWarmUp)
	until := began.Add(loadWarmUp + length)
	lists := make([][]sent, len(l.publishers))
	errs := make([]error, len(l.publishers))
	var running sync.WaitGroup
	defer running.Wait()
	for i, conn := range l.publishers {
		running.Go(func() {
			for n := 0; errs[i] == nil; n++ {
				event, due := next(began, i, n)
				if !due.Before(until) {
					return
				}
				precise.Sleep(time.Until(due))
				var committed time.Time
				committed, errs[i] = l.send(tb.Context(), conn, event)
				if !due.Before(from) {
					lists[i] = append(lists[i], sent{event, due, committed})
				}
			}
		})
	}
	time.Sleep(time.Until(from))
	before := l.readCPU(tb)
	running.Wait()
	after := l.readCPU(tb)
	err := errors.Join(errs...)
	if err != nil {
		tb.Fatal(err)
	}
	events := slices.Concat(lists...)
	f := figures{}
	f.addCPU(before, after, len(events))
	return events, f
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

// await waits up to limit for all events to be handled, and returns the handled events.
func (l *load) await(tb testing.TB, events []sent, limit time.Duration) []sent {
	tb.Helper()
	deadline := time.Now().Add(limit)
	for {
		for _, p := range l.consumers {
			l.note(p.newCalls(tb))
		}
		arrived := slices.DeleteFunc(slices.Clone(events), func(e sent) bool { return l.handled[e.event].IsZero() })
		if len(arrived) == len(events) || !time.Now().Before(deadline) {
			return arrived
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (l *load) note(calls []call) {
	for _, c := range calls {
		if l.handled[c.Event].IsZero() {
			l.handled[c.Event] = time.Unix(0, c.UnixNano)
		}
	}
}

// TestScenes checks that the benchmarks under load still run in every scene.
func TestScenes(t *testing.T) {
	t.Parallel()
	for _, c := range everyScene() {
		if c.peer == "bare" { // it may miss events
			continue
		}
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			f := publishSteadily(t, c, 100, time.Second/2)
			_, delivered := f["deliver-p50-us"]
			if !delivered || f["p50-us"] < f["deliver-p50-us"] {
				t.Errorf("the figures are %v", f)
			}
		})
	}
}
