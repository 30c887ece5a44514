//go:build unix

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// quota is a receiver that refuses calls with Retry-After while it is used up.
type quota struct {
	url      string
	usedUp   atomic.Bool
	accepted atomic.Int64
}

func newQuota(t *testing.T, status int, retryAfter string) *quota {
	q := &quota{}
	q.usedUp.Store(true)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !q.usedUp.Load() {
			q.accepted.Add(1)
			return
		}
		w.Header().Set("Retry-After", retryAfter)
		http.Error(w, "no quota for ada@example.com", status)
	}))
	t.Cleanup(server.Close)
	q.url = server.URL
	return q
}

func (q *quota) accepts(t *testing.T, want int64) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if got := q.accepted.Load(); got != want {
			return fmt.Errorf("the receiver has accepted %d events, want %d", got, want)
		}
		return nil
	})
}

// pauseDrill is a drill whose sink "mail" has a [quota].
type pauseDrill struct {
	*drill
	quota *quota
	name  string // the subscriber
}

func newPauseDrill(t *testing.T, g workerGroup, status int, retryAfter string) *pauseDrill {
	d := &pauseDrill{newDrill(t, pgtest.Database(t)), newQuota(t, status, retryAfter), g.subscriber("mail")}
	d.mail.url = d.quota.url
	return d
}

// pausedUntil waits until status reports a pause that the receiver has requested, and returns its
// end.
func (d *pauseDrill) pausedUntil() (until time.Time) {
	d.t.Helper()
	d.eventually(func() error {
		var report struct {
			Subscribers []struct {
				Name  string
				Until time.Time `json:"receiver_paused_until"`
			}
		}
		text := outboxOn(d.t, d.db, "status", "-o", "json").stdout
		if err := json.Unmarshal([]byte(text), &report); err != nil {
			return err
		}
		for _, s := range report.Subscribers {
			if s.Name == d.name && !s.Until.IsZero() {
				until = s.Until
				return nil
			}
		}
		return errors.New("status reports no pause: " + text)
	})
	return until
}

// shows checks a page of the console.
func (d *pauseDrill) shows(path string, texts ...string) {
	d.t.Helper()
	page, err := d.page(path)
	if err := errors.Join(err, hasTexts(path, page, texts, "")); err != nil {
		d.t.Errorf("%v\n%s", err, page)
	}
}

// awaitStatistics waits until the worker has written the statistics of its first calls.
func (d *pauseDrill) awaitStatistics() {
	d.t.Helper()
	eventually(d.t, d.db, true, "SELECT EXISTS (SELECT FROM events.outbox_minute WHERE counts ? 'away')")
}

// wayOut returns the last command that status prints for an unavailable receiver.
func (d *pauseDrill) wayOut(v *toolOutputs) string {
	d.t.Helper()
	remedies := d.remedies(v, status.ProblemAway)
	return remedies[len(remedies)-1].Command
}

var degradedBy429 = []string{"429"}

func TestDrillReceiverAsksForAPause(t *testing.T) {
	t.Parallel()
	drillReceiverPause(t, "shop", "3600", time.Hour)
}

func TestDrillReceiverAsksForAPauseInOtherSetUps(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, run := range map[string]func(*testing.T){
		"the unnamed group":             func(t *testing.T) { drillReceiverPause(t, "", "3600", time.Hour) },
		"pooled, without notifications": func(t *testing.T) { drillReceiverPause(t, "shop", "3600", time.Hour, "--pooled") },
		"a Unix time":                   func(t *testing.T) { drillReceiverPause(t, "shop", "1900000000", 24*time.Hour) },
		"a date": func(t *testing.T) {
			drillReceiverPause(t, "shop", time.Now().Add(2*time.Hour).UTC().Format(http.TimeFormat), 2*time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t)
		})
	}
}

func drillReceiverPause(t *testing.T, g workerGroup, retryAfter string, length time.Duration, args ...string) {
	d := newPauseDrill(t, g, http.StatusTooManyRequests, retryAfter)
	d.startWorker(d.db, append(args, g.flag())...)
	d.publish(1)
	until := d.pausedUntil()
	if got := time.Until(until).Round(time.Hour); got != length {
		t.Errorf("the pause lasts for %s, want %s", got, length)
	}
	d.quota.usedUp.Store(false)
	d.publish(2)

	end := "until " + words.Clock(until, time.Now())
	texts := []string{d.name + " is paused by its receiver", "answered 429", end, "no quota", "!circuit breaker"}
	v := d.observe(expectedTexts{status: texts, console: texts, doctor: texts[:1], ready: degradedBy429})
	outboxOn(t, d.db, "doctor").succeeds(t)
	eventually(t, d.db, 0, reportsWithAddress)

	wayOut := d.wayOut(v)
	d.shows("/confirm?do=retry&id=4711", end, wayOut, "!retried immediately")
	d.follow("outbox events retry --state retrying", "retrying 1 event", end, wayOut)
	d.shows("/event?id=4711", end, wayOut)
	advises(t, d.db, "events show 4711", end, wayOut, "!try it now")
	d.shows("/action?id="+query[string](t, d.db, "SELECT id::text FROM events.outbox_action"), end, wayOut)
	if said := outboxOn(t, d.db, "resume", d.name).succeeds(t).stdout; !strings.Contains(said, end) || strings.Contains(said, "gets events") {
		t.Errorf("a resume alone does not end the pause, but says %q", said)
	}
	d.quota.accepts(t, 0)

	d.follow(wayOut, "gets events again")
	d.quota.accepts(t, 2)
	d.observe(expectedTexts{all: []string{"!is paused", "!circuit breaker"}})
}

func TestThrottledHandlerAsksForAPause(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := &pauseDrill{drill: newDrill(t, pgtest.Database(t)), quota: &quota{}, name: "-it's mail"}
	d.quota.usedUp.Store(true)
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: d.db.URL, Log: zerolog.Nop()})
	if err != nil {
		t.Fatal(err)
	}
	err = worker.Subscribe("InvoicePaid", d.name, outbox.HandlerFunc(func(context.Context, *outbox.Event) error {
		if d.quota.usedUp.Load() {
			return outbox.Throttled(time.Hour, errors.New("no quota"))
		}
		d.quota.accepted.Add(1)
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		if err := worker.Run(t.Context()); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(running.Wait)

	d.publish(1)
	d.pausedUntil()
	d.quota.usedUp.Store(false)
	texts := []string{"is paused by its receiver", "no quota"}
	d.follow(d.wayOut(d.observe(expectedTexts{status: texts, console: texts, doctor: texts[:1]})))
	d.quota.accepts(t, 1)
}

// The advice ends only its own pause. Each way to send an event names only the pauses that delay
// it.
func TestReceiverPauseBesideOtherSubscribers(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	inBothGroups(t, func(t *testing.T, g workerGroup) {
		d := newPauseDrill(t, g, http.StatusTooManyRequests, "3600")
		crm := newQuota(t, http.StatusTooManyRequests, "7200")
		d.quota.usedUp.Store(false)
		crm.usedUp.Store(false)
		d.startWorker(d.db, g.flag(), "--sink", "crm="+crm.url, "--sink", "sms=discard")
		ids := insert(t, d.db, 2)
		d.settled(0)
		d.quota.usedUp.Store(true)
		crm.usedUp.Store(true)
		d.publish(1)
		d.pausedUntil()
		other := &pauseDrill{d.drill, crm, g.subscriber("crm")}
		other.pausedUntil()
		d.quota.usedUp.Store(false)
		crm.usedUp.Store(false)

		only := []string{d.name + " is paused by its receiver", "!" + other.name + " is paused"}
		says := func(line string, texts ...string) {
			t.Helper()
			said := d.shell(line)
			if err := hasTexts(line, said, texts, ""); err != nil {
				t.Errorf("%v\n%s", err, said)
			}
		}
		subscriber := "&subscriber=" + url.QueryEscape(d.name)
		d.shows(fmt.Sprint("/confirm?do=resend&id=", ids[0], subscriber), only...)
		d.shows("/confirm?do=replay&since=1h"+subscriber, only...)
		says(fmt.Sprint("outbox events resend ", ids[0], " --subscriber ", g.subscriber("sms")), "!is paused")
		says(fmt.Sprint("outbox events resend ", ids[0], " --subscriber ", d.name), only...)
		says("outbox events pass --state retrying --subscriber "+d.name, "!is paused by")
		says("outbox dead retry "+fmt.Sprint(ids[1]+1), only...)
		says("outbox subscriber replay --since 1h "+d.name, only...)

		d.follow(fmt.Sprintf("outbox pause %s && outbox resume %[1]s", d.name))
		eventually(t, d.db, 0, "SELECT count(*) FROM events.outbox_owed WHERE subscriber = $1", d.name)
		d.observe(expectedTexts{all: []string{other.name + " is paused by its receiver", "!" + d.name + " is paused"}, ready: degradedBy429})
		crm.accepts(t, 2)
	})
}

func TestReceiverPauseOfAPausedSubscriber(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, "shop", http.StatusTooManyRequests, "3600")
	d.startWorker(d.db, "--group=shop")
	d.publish(1)
	d.pausedUntil()
	d.quota.usedUp.Store(false)

	d.follow("outbox pause shop/mail")
	texts := []string{"shop/mail is paused", "A resume ends both", "!by its receiver"}
	v := d.observe(expectedTexts{status: texts, console: texts, doctor: texts[:1], ready: degradedBy429})
	d.follow("outbox events retry --state retrying", "until an operator resumes it")
	d.shows("/confirm?do=resume&subscriber=shop/mail", "also ends the pause")
	d.follow(d.remedies(v, status.ProblemPaused)[0].Command, "gets events again")
	d.quota.accepts(t, 1)
}

func TestReceiverPauseInTwoReplicas(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, "shop", http.StatusTooManyRequests, "3600")
	d.startWorker(d.db, "--group=shop")
	d.startWorker(d.db, "--group=shop")
	d.probe = ""
	d.eventually(func() error {
		workers, err := status.FindWorkers(t.Context(), d.db.Pool)
		if len(workers.Owners) != 2 || slices.ContainsFunc(workers.Owners, func(o status.Owner) bool { return o.Partitions != 32 }) {
			return errors.Join(err, fmt.Errorf("the replicas do not share the work: %+v", workers))
		}
		return nil
	})
	d.publish(1)
	d.pausedUntil()
	d.follow("outbox events retry --state retrying", "in 1 of 2 workers")

	d.db.Exec(t, "SELECT events.publish('order', i, 'InvoicePaid', '{}') FROM generate_series(100, 139) i")
	eventually(t, d.db, 2, "SELECT count(*) FROM events.outbox_replica WHERE report ? 'pauses'")
	d.quota.usedUp.Store(false)
	d.follow(d.wayOut(d.observe(expectedTexts{all: []string{"is paused by its receiver"}})))
	d.quota.accepts(t, 41)
}

// Only the worker's memory has the pause. The refused event still waits.
func TestReceiverPauseEndsWithItsWorker(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, "shop", http.StatusTooManyRequests, "3600")
	d.startWorker(d.db, "--group=shop")
	d.publish(1)
	d.pausedUntil()
	d.awaitStatistics()
	d.db.Exec(t, "CREATE TABLE before_crash AS TABLE events.outbox_minute")
	d.stopWorker()
	d.db.Exec(t, "DELETE FROM events.outbox_minute; INSERT INTO events.outbox_minute TABLE before_crash")

	gone := []string{"!is paused", "!circuit breaker"}
	d.observe(expectedTexts{all: gone, status: []string{"is down"}})
	d.startWorker(d.db, "--group=shop")
	d.observe(expectedTexts{all: gone, status: []string{"is retrying 1 event"}})
}

func TestReceiverPauseEndsByItself(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, "shop", http.StatusTooManyRequests, "10")
	d.startWorker(d.db, "--group=shop")
	d.publish(1)
	first := d.pausedUntil()
	d.eventually(func() error {
		if !d.pausedUntil().After(first.Add(time.Second)) {
			return errors.New("status does not show the second pause")
		}
		return nil
	})
	d.quota.usedUp.Store(false)
	d.quota.accepts(t, 1)
	eventually(t, d.db, 0, "SELECT count(*) FROM events.outbox_replica WHERE report ? 'pauses'")
}

// The next run does not know the pause, so a retry is enough.
func TestReceiverPauseAfterARun(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, testGroup, http.StatusTooManyRequests, "3600")
	d.publish(1)
	d.drain("--next-run-within=1h")
	texts := []string{"was unavailable", "answered 429", "not tried before", "!circuit breaker", "!outbox pause"}
	v := d.observe(expectedTexts{status: texts, console: texts, doctor: texts[:1]})
	d.quota.usedUp.Store(false)
	d.follow(d.wayOut(v), "retrying 1 event")
	d.drain()
	d.quota.accepts(t, 1)
}

// A 503 postpones only its event, even if a run of them opens the circuit breaker.
func TestRetryAfterWith503PausesNoSubscriber(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newPauseDrill(t, testGroup, http.StatusServiceUnavailable, "3600")
	d.startWorker(d.db)
	const publish = "SELECT events.publish('order', i, 'InvoicePaid', '{}') FROM generate_series(1, 12) i"
	d.db.Exec(t, publish)
	eventually(t, d.db, 12, "SELECT count(*) FROM events.outbox_failures")
	texts := []string{"circuit breaker", "not tried before", "!as soon as", "!is paused"}
	v := d.observe(expectedTexts{status: texts, console: texts, doctor: []string{"is unavailable"}, ready: []string{"503"}})
	d.quota.usedUp.Store(false)
	d.follow(d.wayOut(v), "retrying 12 events")
	d.quota.accepts(t, 12)
}
