//go:build unix

package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
)

// succeeds runs a command on the drill's database, and returns its output.
func (d *drill) succeeds(args ...string) string {
	d.t.Helper()
	o := outboxOn(d.t, d.db, args...)
	if o.code != cli.ExitOK {
		d.t.Fatalf("%q: %+v", args, o)
	}
	return o.stdout
}

// drain runs the sink "mail" with --once.
func (d *drill) drain(args ...string) {
	d.t.Helper()
	d.succeeds(append([]string{"run", "--once", "--sink", "mail=" + d.mail.url}, args...)...)
}

// freeze stops a process. It waits until the signal has taken effect and the server has finished
// any attempt to take the lock, because a standby can take over until then.
func (d *drill) freeze(cmd *exec.Cmd) {
	d.t.Helper()
	send(d.t, cmd, syscall.SIGSTOP)
	_, err := syscall.Wait4(cmd.Process.Pid, nil, syscall.WUNTRACED, nil)
	if err != nil {
		d.t.Fatal(err)
	}
	eventually(d.t, d.db, 0, `SELECT count(*) FROM pg_stat_activity
		WHERE datname = current_database() AND state = 'active' AND query LIKE '-- name: TryOwn%'`)
}

// Status says "Nobody delivers" exactly if doctor fails because of the workers.
func TestStatusAndDoctorAgreeOnWhoDelivers(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, mode := range [][]string{{"--single", inUnnamedGroup}, {"--single", "--group=shop"}, {"--pooled", "--group=shop"}} {
		t.Run(strings.Join(mode, " "), func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, pgtest.Database(t))
			expect := func(verdict status.Verdict, texts ...string) {
				t.Helper()
				// The tools read at different moments, so they can differ while a session ends.
				d.eventually(func() error {
					v := d.observe(expectedTexts{status: texts, console: texts, doctor: []string{"PostgreSQL"}})
					fails := slices.ContainsFunc(v.findings, func(f doctor.Finding) bool {
						return f.Check == "workers" && f.Result == doctor.ResultProblem
					})
					if v.report.Verdict != verdict || fails != (verdict == status.Bad) {
						return fmt.Errorf("want the verdict %s: %s", verdict, v)
					}
					if strings.Contains(v.doctor, "nobody delivers") && !strings.Contains(v.doctor, v.report.Summary[1:20]) {
						return fmt.Errorf("the causes differ: %s", v)
					}
					return nil
				})
			}
			name := "mail"
			if slices.Contains(mode, "--group=shop") {
				name = "shop/mail"
			}
			expect(status.Bad, "Nobody delivers", "No worker is connected")

			d.drain(append(mode, "--next-run-within=1ms")...)
			expect(status.Bad, "Nobody delivers", "was due by")
			d.drain(mode...)
			expect(status.Bad, "Nobody delivers", "!due by")
			d.drain(append(mode, "--next-run-within=1h")...)
			d.publishLate(1)
			d.db.Exec(t, `SELECT events.schedule('k', now() + interval '1 h', 'order', 1, 'Due', '0');
				UPDATE events.outbox_scheduled SET due_at = now() - interval '10 min'`)
			expect(status.Well, "Delivering on a schedule", "between runs", "is due by", "!standing by")
			d.succeeds("pause", name)
			expect(status.Warn, "is paused")

			d.startWorker(d.db, mode...)
			expect(status.Warn, "is paused", "!between runs")
			standby := d.startProcess(d.db, append(mode, "--sink", "mail="+d.mail.url)...)
			d.freeze(standby)
			d.stopWorker()
			expect(status.Bad, "Nobody delivers", "has not taken over", "!No worker", "!program again")
		})
	}
}

// published_at waits for every group, so events stay unpublished between the runs of one.
func TestCronJobBesidePermanentWorker(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.drain(inUnnamedGroup, "--next-run-within=1h")
	d.startWorker(d.db, "--group=shop")
	d.publishLate(1)
	d.observe(expectedTexts{all: []string{"!is down"}, status: []string{"Delivering on a schedule"}})
	d.drain(inUnnamedGroup, "--next-run-within=1ms")
	d.observe(expectedTexts{all: []string{"The unnamed group is down", "was due by"}})

	outboxOn(t, d.db, "run", "--sink=discard", "--next-run-within=1h").fails(t, cli.ExitUsage, "needs --once")
}

const reportsWithAddress = "SELECT count(*) FROM events.outbox_replica WHERE report::text LIKE '%ada@%'"

// Without Retry-After and under a backlog, no event stores the error.
func TestStatusNamesTheResponseThatEndedARun(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, status := range []int32{http.StatusTooManyRequests, http.StatusServiceUnavailable} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, pgtest.Database(t))
			d.mail = newEndpointWithMessage(t, status, "not now, ada@example.com")
			insert(t, d.db, 50)
			d.drain("--group=shop")
			d.db.Exec(t, "DELETE FROM events.outbox_minute") // as after an hour
			texts := []string{"shop/mail was unavailable", fmt.Sprint("answered ", status)}
			d.observe(expectedTexts{status: texts, console: texts})
			eventually(t, d.db, 0, reportsWithAddress)

			d.mail.status.Store(http.StatusOK)
			d.drain("--group=shop")
			d.publish(1)
			d.observe(expectedTexts{all: []string{"!was unavailable"}})
		})
	}
}

// tokenBucket starts a receiver that accepts 20 calls a second, or all calls once lifted is set.
func tokenBucket(t *testing.T, lifted *atomic.Bool) (url string) {
	var mu sync.Mutex
	var tokens float64
	var last time.Time
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		tokens = min(5, tokens+20*time.Since(last).Seconds())
		last = time.Now()
		if tokens < 1 && !lifted.Load() {
			http.Error(w, "slow down, ada@example.com", http.StatusTooManyRequests)
			return
		}
		tokens--
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestDrillReceiverThrottles(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	var lifted atomic.Bool
	args := []string{"--group=shop", "--sink", "crm=" + tokenBucket(t, &lifted), "--sink", "sms=" + tokenBucket(t, &lifted)}
	d.startWorker(d.db, args...)
	d.startWorker(d.db, args...)
	d.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'order', gen_random_uuid(), 'Paid', '{"version": 1, "data": 0}', now() - interval '10 min'
		FROM generate_series(1, 1500)`)

	texts := []string{
		"shop/crm is throttled", "shop/sms is throttled", "!mail is throttled", "answered 429", "throttled to",
		"calls a second. The worker", "!may be slow", "!Healthy",
	}
	d.observe(expectedTexts{status: texts, console: texts})
	d.eventually(func() error {
		compact := strings.ReplaceAll(d.succeeds("status", "-o", "json"), " ", "")
		return hasTexts("JSON", compact, []string{`"rate_limit_status":"429"`, `"kind":"throttled"`}, "")
	})
	d.eventually(func() error {
		response, err := http.Get(strings.Replace(d.probe, "readyz", "metrics", 1))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		const series = `outbox_subscriber_rate_limit{subscriber="shop/crm"} `
		return errors.Join(err, hasTexts("metrics", string(body), []string{series, "!" + series + "0\n"}, ""))
	})
	eventually(t, d.db, 0, reportsWithAddress)

	lifted.Store(true)
	d.ended("throttled")
}

func TestDoctorAcceptsNewerSchema(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.startWorker(d.db)
	d.db.Exec(t, "CREATE OR REPLACE FUNCTION events.outbox_schema_version() RETURNS INTEGER LANGUAGE sql AS 'SELECT 99'")
	if text := d.succeeds("doctor"); !strings.Contains(text, "! the schema has version 99") {
		t.Error(text)
	}
}
