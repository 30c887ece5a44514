//go:build unix

package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

const (
	// progressTimeout is how long a run waits without any progress. It must exceed the 35 s after
	// which replicas terminate the session of a frozen replica.
	progressTimeout = 55 * time.Second
	pollInterval    = 25 * time.Millisecond
	clockFormat     = "15:04:05.000"
)

// run plays one schedule. Sleeps only shape the load: no verdict depends on their length.
type run struct {
	ctx        context.Context
	cancel     context.CancelCauseFunc
	schedule   *schedule
	began      time.Time
	log        *os.File
	db         *database
	server     *httptest.Server
	groups     map[string]*group
	started    atomic.Int64 // the number of processes started
	background sync.WaitGroup
	promises   string // how the scheduled events ended

	mu        sync.Mutex
	dice      *rand.Rand
	history   History
	types     string // the event types being published, one letter each
	lastCall  time.Duration
	receivers map[string]*receiver
	processes map[string]*process

	// publishUntil is when the background publishers pause. It is guarded by mu.
	publishUntil time.Duration
}

var errPassed = errors.New("passed")

func play(t *testing.T, s *schedule) {
	r := &run{
		schedule: s, db: newDatabase(t, s), began: time.Now(), dice: rand.New(rand.NewPCG(s.seed, 1)), groups: make(map[string]*group),
		history:   History{Subscribers: make(map[string]*Subscriber), Mirrored: true, Audited: s.auditor != nil},
		receivers: make(map[string]*receiver), processes: make(map[string]*process),
		types: s.types, publishUntil: Never,
	}
	for _, p := range s.programs {
		r.groups[p.Group] = &group{}
	}
	folder, err := os.MkdirTemp("", fmt.Sprintf("outbox-chaos-%d-", s.seed))
	if err != nil {
		t.Fatal(err)
	}
	r.log, err = os.Create(filepath.Join(folder, "run.log"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.log.Close()
	routes := http.NewServeMux()
	routes.HandleFunc("POST /{worker}/{subscriber...}", r.receive)
	r.server = httptest.NewServer(routes)
	r.ctx, r.cancel = context.WithCancelCause(t.Context())
	r.background.Go(r.direct)
	r.background.Wait()
	r.server.Close()

	if failure := context.Cause(r.ctx); failure != errPassed {
		t.Errorf("seed %d: %v\nThe schedule:\n%s\nThe logs and tables are in %s", s.seed, failure, s, folder)
		err = r.keep(t.Context(), folder)
	} else {
		t.Log(r.summary())
		err = os.RemoveAll(folder)
	}
	if err != nil {
		t.Error(err)
	}
}

// direct plays the schedule and checks the history. After each act, all subscribers must catch up
// without intervention.
func (r *run) direct() {
	r.perform(r.schedule.opening)
	var over atomic.Bool
	var others sync.WaitGroup
	defer others.Wait()
	for _, publish := range []func(){r.publishSteadily, r.publishLate, r.publishOvertaken, r.scheduleAndCancel} {
		others.Go(func() {
			for !over.Load() {
				r.awaitPublishing()
				publish()
			}
		})
	}
	others.Go(func() {
		for !over.Load() {
			r.sleep(time.Second)
			r.noteMarks()
			r.noteRows()
		}
	})
	for _, a := range r.schedule.acts {
		r.perform(a)
		r.catchUp(r.subscribers()...)
		r.noteRows()
		r.locked(func() { r.judge(r.history.CheckSoFar()) })
	}
	over.Store(true)
	others.Wait()
	r.checkPromises()
	r.catchUp(r.subscribers()...)
	r.await("the marks of all accepted events", func() bool { return r.noteMarks() == 0 })
	r.await("published_at, and the end of all retries", func() bool {
		return len(column[int](r, r.db.pool, unfinishedSQL)) == 0
	})
	for _, g := range r.groups {
		r.stop(g.replicas...)
	}
	r.noteLastRows()
	r.locked(func() {
		for name, s := range r.history.Subscribers {
			s.Dead = column[int](r, r.db.pool, deadSQL, name)
			s.Waiting = column[int](r, r.db.pool, selectEvents+"WHERE $1 IN (SELECT * FROM events.outbox_backlog(id, event_type, published_at))", name)
			s.Effects = column[int](r, r.db.pool, "SELECT event FROM effect WHERE subscriber = $1 ORDER BY position", name)
		}
		r.judge(r.history.Check())
	})
	r.cancel(errPassed)
}

func (r *run) perform(a act) {
	var tracks sync.WaitGroup
	for _, t := range a {
		tracks.Go(func() {
			for _, e := range t {
				r.note("== %s", e.text)
				e.play(r)
			}
		})
	}
	tracks.Wait()
	r.must(r.ctx.Err())
}

// fail ends the run and the calling goroutine. Only the first failure counts.
func (r *run) fail(format string, args ...any) {
	r.cancel(fmt.Errorf("at %s s: %s", seconds(r.now()), fmt.Sprintf(format, args...)))
	runtime.Goexit()
}

func (r *run) must(err error) {
	if err != nil {
		r.fail("%v", err)
	}
}

// judge fails if there are violations. It shows the first of each kind and subscriber.
func (r *run) judge(violations []Violation) {
	if len(violations) == 0 {
		return
	}
	var text strings.Builder
	shown := make(map[Violation]bool)
	for _, v := range violations {
		story := ""
		if v.Event != NoEvent {
			story = r.history.Story(v.Subscriber, v.Event)
		}
		r.note("%s\n%s", v, story)
		if like := (Violation{Kind: v.Kind, Subscriber: v.Subscriber}); !shown[like] {
			fmt.Fprintln(&text, v)
			shown[like] = true
			if len(shown) == 1 {
				text.WriteString(story)
			}
		}
	}
	r.fail("%d violations of the guarantees, want none:\n%s", len(violations), &text)
}

// catchUp waits until the subscribers have received all events committed so far, except in
// aggregates that [run.hold] blocks. It fails the run if they make no progress.
func (r *run) catchUp(subscribers ...string) {
	before := r.now()
	for _, name := range subscribers {
		fewest := math.MaxInt
		since := r.now()
		for {
			var awaited []int
			r.locked(func() {
				awaited = slices.DeleteFunc(r.history.Awaited(name, before), func(n int) bool {
					return r.receivers[name].hold[r.history.Events[n].Aggregate] != nil
				})
			})
			if len(awaited) == 0 {
				break
			}
			if len(awaited) < fewest {
				fewest = len(awaited)
				since = r.now()
			}
			if r.now()-since > progressTimeout {
				status := r.status(name)
				r.locked(func() {
					text := fmt.Sprintf("none of %d events has come for %s. Status says: %s", len(awaited), progressTimeout, status.Text)
					r.judge(append([]Violation{{"no progress", name, awaited[0], text}}, r.history.CheckSoFar()...))
				})
			}
			r.sleep(4 * pollInterval)
		}
	}
}

// status returns the report of `outbox status` for a subscriber. It ignores dead letters and other
// subscribers' problems, which would mask that the report overlooks this subscriber.
func (r *run) status(subscriber string) Status {
	r.db.up.RLock()
	defer r.db.up.RUnlock()
	o, err := status.Look(r.ctx, r.db.pool)
	r.must(err)
	s := Status{At: r.now(), Healthy: o.Verdict != status.Bad, Text: o.Headline}
	for _, p := range o.Problems {
		s.Text += "; " + p.Title
		own := p.Subscriber == subscriber || p.Subscriber == "" && groups.Stored(p.Group, path.Base(subscriber)) == subscriber
		if own && p.Kind != status.ProblemDead {
			s.Healthy = false
		}
	}
	return s
}

// noteStuck records the status of subscribers that cannot receive their events. It retries a
// healthy report, because the server needs a moment to close a stopped worker's sessions.
func (r *run) noteStuck(subscribers ...string) {
	deadline := r.now() + 10*time.Second
	for _, name := range subscribers {
		status := r.status(name)
		for ; status.Healthy && r.now() < deadline; status = r.status(name) {
			r.sleep(time.Second)
		}
		r.note("status for %s: %s", name, status.Text)
		r.locked(func() { r.history.Subscribers[name].Stuck = append(r.history.Subscribers[name].Stuck, status) })
	}
}

// subscribers returns the subscribers of all running programs. No other track may deploy meanwhile.
func (r *run) subscribers() (names []string) {
	for _, g := range r.groups {
		names = append(names, g.subscribers()...)
	}
	return names
}

func (r *run) await(what string, done func() bool) {
	deadline := r.now() + progressTimeout
	for !done() {
		if r.now() > deadline {
			r.fail("no progress: waited %s for %s", progressTimeout, what)
		}
		r.sleep(pollInterval)
	}
}

func (r *run) awaitClosed(what string, c <-chan struct{}) {
	select {
	case <-c:
	case <-r.ctx.Done():
		runtime.Goexit()
	case <-time.After(progressTimeout):
		r.fail("no progress: waited %s for %s", progressTimeout, what)
	}
}

func (r *run) sleep(d time.Duration) { r.must(pause.For(r.ctx, d)) }

func (r *run) now() time.Duration { return time.Since(r.began) }

func (r *run) locked(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

func (r *run) roll(sides int) (n int) {
	r.locked(func() { n = r.dice.IntN(sides) })
	return n
}

func (r *run) upTo(d time.Duration) time.Duration { return d * time.Duration(r.roll(1000)) / 1000 }

func (r *run) note(format string, args ...any) {
	fmt.Fprintf(r.log, "%7s %s\n", seconds(r.now()), fmt.Sprintf(format, args...))
}

func (r *run) summary() string {
	answers := make(map[Answer]int)
	faults := make(map[FaultKind]int)
	for _, s := range r.history.Subscribers {
		for _, c := range s.Calls {
			answers[c.Answer]++
		}
	}
	for _, f := range r.history.Faults {
		faults[f.Kind]++
	}
	return fmt.Sprintf("%d events, %d processes, calls %v, faults %v, scheduled: %s, mirrored: %t, audited: %t",
		len(r.history.Events), len(r.processes), answers, faults, r.promises, r.history.Mirrored, r.history.Audited)
}

// keep saves the history, the servers' logs and the tables of a run that has failed.
func (r *run) keep(ctx context.Context, folder string) error {
	history, err := json.Marshal(r.history)
	errs := []error{err, os.WriteFile(filepath.Join(folder, "history.json"), history, 0o600)}
	for name, server := range map[string]*temppg.Server{"primary.log": r.db.primary, "other-server.log": r.db.standby} {
		log, err := os.ReadFile(filepath.Join(folderOf(server), "server.log"))
		errs = append(errs, err, os.WriteFile(filepath.Join(folder, name), log, 0o600))
	}
	for _, table := range []string{"outbox", "outbox_subscriber", "outbox_mark", "outbox_owed", "outbox_receipt", "outbox_scheduled"} {
		var rows []byte
		err := r.db.pool.QueryRow(ctx, `SELECT string_agg(to_json(t)::text, E'\n') FROM events.`+table+" t").Scan(&rows)
		errs = append(errs, err, os.WriteFile(filepath.Join(folder, table+".jsonl"), rows, 0o600))
	}
	return errors.Join(errs...)
}
