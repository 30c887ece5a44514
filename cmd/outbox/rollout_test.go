package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
)

// build is the path of a release's program.
type build string

const thisBuild build = ""

// delivery is an event at a sink.
type delivery struct {
	sink  string
	event int64
}

// rollout is a database with a steady publisher, and the receiver of all its workers' sinks.
type rollout struct {
	*testing.T
	db       *pgtest.DB
	url      string
	stopLoad func()
	workers  []deployedWorker
	troubles int

	publishing  sync.Mutex // events are committed in the order of their ids
	aggregateOf map[int64]string

	mu               sync.Mutex
	fixed            map[string]bool // by event type
	byWorker         map[string]int
	accepted         []delivery
	failed, rejected map[delivery]int
}

func newRollout(t *testing.T, old build) *rollout {
	r := &rollout{
		T: t, db: pgtest.EmptyDatabase(t), aggregateOf: map[int64]string{},
		fixed: map[string]bool{}, byWorker: map[string]int{}, failed: map[delivery]int{}, rejected: map[delivery]int{},
	}
	server := httptest.NewServer(r)
	t.Cleanup(server.Close)
	r.url = server.URL
	r.do(old, "migrate up")
	ctx, cancel := context.WithCancel(t.Context())
	var load sync.WaitGroup
	load.Go(func() {
		for i := 0; pause.For(ctx, 10*time.Millisecond) == nil; i++ {
			r.publish(i%32, "Paid")
		}
	})
	r.stopLoad = func() { cancel(); load.Wait() }
	t.Cleanup(r.stopLoad)
	return r
}

func (r *rollout) publish(aggregate int, eventType string) (id int64) {
	r.publishing.Lock()
	defer r.publishing.Unlock()
	key := strconv.Itoa(aggregate)
	if err := r.db.Pool.QueryRow(context.Background(), "SELECT events.publish('order', $1::text, $2)", key, eventType).Scan(&id); err != nil {
		r.Errorf("publish: %v", err)
	}
	r.aggregateOf[id] = key
	return id
}

// publishScheduled schedules the only event of an aggregate, and waits until a worker has moved it.
func (r *rollout) publishScheduled() {
	r.Helper()
	r.db.Exec(r.T, "SELECT events.schedule('reminder', now(), 'reminder', 1, 'Paid')")
	var id int64
	pgtest.Eventually(r, func() error {
		return r.db.Pool.QueryRow(r.Context(), "SELECT id FROM events.outbox WHERE aggregate_type = 'reminder'").Scan(&id)
	})
	r.publishing.Lock()
	defer r.publishing.Unlock()
	r.aggregateOf[id] = "reminder"
}

// ServeHTTP receives events at /SINK. Two event types fail until they are marked as fixed.
func (r *rollout) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	id, err := strconv.ParseInt(request.Header.Get("ce-outboxid"), 10, 64)
	if err != nil {
		r.Error(err)
	}
	d := delivery{path.Base(request.URL.Path), id}
	eventType := request.Header.Get("ce-type")
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byWorker[request.Header.Get("Worker")+request.URL.Path]++
	switch {
	case eventType == "Paid" || r.fixed[eventType]:
		r.accepted = append(r.accepted, d)
	case eventType == "Fails":
		r.failed[d]++
		w.WriteHeader(http.StatusInternalServerError)
	default:
		r.rejected[d]++
		w.WriteHeader(http.StatusUnprocessableEntity)
	}
}

func (r *rollout) command(b build, line string) *exec.Cmd {
	// A story without --group is about the unnamed group, the only one that all releases have.
	cmd := process(r.T, []string{"DATABASE_URL=" + r.db.URL, "OUTBOX_GROUP="}, arguments(line)...)
	cmd.Path = cmp.Or(string(b), cmd.Path)
	return cmd
}

func (r *rollout) do(b build, line string) {
	r.Helper()
	if out, err := r.command(b, line).CombinedOutput(); err != nil {
		r.Fatalf("%s %s: %v: %s", b, line, err, out)
	}
}

// deployedWorker is a running worker.
type deployedWorker struct {
	number string
	build  build
	log    *output
	stop   func()
}

func (r *rollout) worker(b build, flags string, sinks ...string) deployedWorker {
	r.Helper()
	w := deployedWorker{number: strconv.Itoa(len(r.workers) + 1), build: b}
	for _, sink := range sinks {
		flags += " --sink " + sink + "=" + r.url + "/" + sink
	}
	cmd := r.command(b, "run --webhook-header Worker:"+w.number+" "+flags)
	log := begin(r.T, cmd)
	w.log = log
	r.Cleanup(func() {
		_ = cmd.Wait() // the end of the test has killed it
		if strings.Contains(log.String(), "deadlock") || r.Failed() {
			r.Errorf("worker %s %s:\n%s", w.number, b, log)
		}
	})
	log.waitFor(r.T, contains(`"ready"`))
	w.stop = func() {
		send(r.T, cmd, syscall.SIGTERM)
		code := exitCode(r.T, cmd)
		if code != cli.ExitOK {
			r.Errorf("worker %s: exit code %d", w.number, code)
		}
	}
	r.workers = append(r.workers, w)
	return w
}

// retries returns how often the worker has logged that a delivery failed and will be retried.
func (w deployedWorker) retries(d delivery) (n int) {
	for line := range strings.Lines(w.log.String()) {
		var entry struct {
			Message, Subscriber string
			EventID             int64 `json:"event_id"`
		}
		err := json.Unmarshal([]byte(line), &entry)
		logged := delivery{path.Base(entry.Subscriber), entry.EventID} // without the group's prefix
		if err == nil && entry.Message == "event_failed" && logged == d {
			n++
		}
	}
	return n
}

func (r *rollout) calls(w deployedWorker, sink string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byWorker[w.number+"/"+sink]
}

// flows waits until a worker has sent some more events to a sink.
func (r *rollout) flows(w deployedWorker, sink string) {
	r.Helper()
	want := r.calls(w, sink) + 20
	pgtest.Eventually(r, func() error {
		if got := r.calls(w, sink); got < want {
			return fmt.Errorf("worker %s has sent %d events to %s, want %d", w.number, got, sink, want)
		}
		return nil
	})
}

// causeFailures gives each sink a dead letter, a retrying event, and a later event behind each. It
// returns the dead letter.
func (r *rollout) causeFailures(sinks ...string) (dead int64) {
	r.Helper()
	r.troubles++
	dead = r.publish(r.troubles, "Dies")
	r.publish(r.troubles, "Paid")
	retrying := r.publish(r.troubles, "Fails")
	r.publish(r.troubles, "Paid")
	pgtest.Eventually(r, func() error {
		r.retryRejected(dead, sinks)
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, sink := range sinks {
			if r.failed[delivery{sink, retrying}] == 0 {
				return fmt.Errorf("%s has not been sent event %d", sink, retrying)
			}
		}
		return nil
	})
	eventually(r.T, r.db, true, `SELECT EXISTS (SELECT FROM events.outbox WHERE id = $1 AND retry_count > 0)
		OR EXISTS (SELECT FROM events.outbox_owed WHERE outbox_id = $1 AND retry_count > 0)`, dead)
	return dead
}

// retryRejected ends the wait of a rejected event that has not become a dead letter. A worker
// retries an event that a receiver rejects right after another one: see outbox.Permanent. That can
// happen whenever a sink works through a backlog.
func (r *rollout) retryRejected(event int64, sinks []string) {
	r.Helper()
	for _, w := range r.workers {
		if slices.ContainsFunc(sinks, func(sink string) bool { return w.retries(delivery{sink, event}) > 0 }) {
			r.do(w.build, "events retry --state retrying --type Dies --yes")
		}
	}
}

// finish fixes the retrying events, and then the dead letters. Each sink must have received every
// event.
func (r *rollout) finish(operator build, sinks ...string) {
	r.Helper()
	r.stopLoad()
	r.mend("Fails", operator, "events retry --state retrying --yes", sinks)
	r.checkOrder()
	r.mend("Dies", operator, "dead retry --all --yes", sinks)
	eventually(r.T, r.db, "", `SELECT concat((SELECT 'unpublished ' || min(id) FROM events.outbox WHERE published_at IS NULL),
		(SELECT string_agg(w::text, ' ') FROM events.outbox_owed w))`)
}

// mend repeats a command until the sinks have all events but their dead letters.
func (r *rollout) mend(eventType string, operator build, line string, sinks []string) {
	r.Helper()
	r.mu.Lock()
	r.fixed[eventType] = true
	r.mu.Unlock()
	pgtest.Eventually(r, func() error {
		r.do(operator, line)
		r.mu.Lock()
		defer r.mu.Unlock()
		for id := range r.aggregateOf {
			for _, sink := range sinks {
				d := delivery{sink, id}
				if dead := r.rejected[d] > 0 && !r.fixed["Dies"]; !dead && !slices.Contains(r.accepted, d) {
					return fmt.Errorf("%s lacks event %d of aggregate %s", sink, id, r.aggregateOf[id])
				}
			}
		}
		return nil
	})
}

// checkOrder also finds repeats, and dead letters that were sent again.
func (r *rollout) checkOrder() {
	r.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	lanes := map[string][]int64{}
	for i, d := range r.accepted {
		lane := d.sink + ", aggregate " + r.aggregateOf[d.event]
		if slices.Index(r.accepted, d) == i {
			lanes[lane] = append(lanes[lane], d.event)
		} else {
			r.Errorf("%s got event %d again", d.sink, d.event)
		}
	}
	for lane, ids := range lanes {
		if !slices.IsSorted(ids) {
			r.Errorf("%s: %v", lane, ids)
		}
	}
	for d, n := range r.rejected {
		for _, w := range r.workers {
			n -= w.retries(d) // The event was not a dead letter yet.
		}
		if n > 1 {
			r.Errorf("%s got dead letter %d again", d.sink, d.event)
		}
	}
}
