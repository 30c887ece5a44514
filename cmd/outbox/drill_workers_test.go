//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// startProcess starts a worker as a process of its own, and waits until it is ready.
func (d *drill) startProcess(as *pgtest.DB, args ...string) *exec.Cmd {
	d.t.Helper()
	cmd := process(d.t, []string{"DATABASE_URL=" + as.URL}, append([]string{"run"}, args...)...)
	log := begin(d.t, cmd)
	d.t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test's context has killed it.
	log.waitFor(d.t, contains(`"ready"`))
	return cmd
}

// embed starts a worker in this process, as a service does. Its handler stands for the sink "mail".
func (d *drill) embed(cfg outbox.Config) {
	d.t.Helper()
	worker, err := outbox.NewWorker(cfg)
	if err != nil {
		d.t.Fatal(err)
	}
	err = worker.Subscribe(outbox.AnyType, "mail", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		if d.mail.status.Load() != http.StatusOK {
			return outbox.Undeliverable(errors.New("no address"))
		}
		_, err := fmt.Fprintf(d.mail.taken, "%s ", e.Data)
		return err
	}))
	if err != nil {
		d.t.Fatal(err)
	}
	pgtest.Run(d.t, worker)
	probe := httptest.NewServer(worker.ReadyHandler())
	d.t.Cleanup(probe.Close)
	d.probe = probe.URL
}

func TestOperatorsFindAWorker(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	owner := d.startProcess(d.db, "--single", "--sink", "node="+d.mail.url)
	d.startWorker(d.db, "--single", "--sink-former-name", "mail=node")
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	workers := statusOf(t, d.db).Workers
	if len(workers.Owners) != 1 || len(workers.StandingBy) != 1 || workers.StandingBy[0].ProcessID != os.Getpid() {
		t.Fatalf("%+v", workers)
	}
	session := workers.Owners[0].PID
	eventually(t, d.db, true, "SELECT starts_with(application_name, 'outbox/owner') FROM pg_stat_activity WHERE pid = $1", session)
	d.observe(expectedTexts{
		status:  []string{fmt.Sprintf("%s %d %s %d app: node 64/64 ok", host, owner.Process.Pid, release.Version, session), "mail 0/64 standby"},
		console: []string{host + " ok app: node", fmt.Sprintf("pid %d %s %d 64 of 64", owner.Process.Pid, release.Version, session)},
		doctor:  []string{fmt.Sprintf("on %s (process %d, session %d)", host, owner.Process.Pid, session)},
	})

	// A role that may not read the reports sees the sessions, as for a worker of an earlier
	// release. Without pg_monitor, it cannot tell whether the worker hangs.
	role, old := d.db.AsWorker(t)
	d.db.Exec(t, "REVOKE ALL ON events.outbox_replica FROM "+role)
	advises(t, old, "status", fmt.Sprintf("- - %d app: node 64/64 activity hidden", session)).succeeds(t)
}

func TestDrillFullPool(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	pool, err := pgxpool.New(t.Context(), d.db.URL+"&pool_max_conns=2")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	d.embed(outbox.Config{Group: testGroup, Pool: pool})
	d.addBystanders()
	var held []*pgxpool.Conn
	for range 2 {
		conn, err := pool.Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(conn.Release)
		held = append(held, conn)
	}
	d.publishLate(1)
	v := d.observe(expectedTexts{
		all:   []string{"connection pool is full", "pool_max_conns", fmt.Sprint("process ", os.Getpid()), "Free the connections", "!may be slow", "!is stuck"},
		ready: []string{"not ready", "connection pool is full"},
	})
	check := d.remedies(v, status.ProblemWorker)[0].Command
	mountedSays := func(texts ...string) {
		t.Helper()
		d.eventually(func() error {
			page, err := d.pageOn(pool, "/")
			return errors.Join(err, hasTexts("the mounted console", page, texts, ""))
		})
	}
	mountedSays("The connection pool is full")

	// A lock can fill a pool too. It then is the cause, and a larger pool is no remedy.
	holder := d.session("deploy", "BEGIN; LOCK events.outbox IN SHARE MODE")
	cause := []string{fmt.Sprint("is locked by session ", holder.PgConn().PID()), "!pool_max_conns"}
	d.observe(expectedTexts{all: cause, ready: cause})
	mountedSays(cause...)
	database.Close(t.Context(), holder)

	for _, conn := range held {
		conn.Release()
	}
	d.ended("pool is full")
	d.follow(check, "Delivering")
	d.delivered("1")
}

func TestDrillFailingHook(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	inBothGroups(t, testDrillFailingHook)
}

func testDrillFailingHook(t *testing.T, g workerGroup) {
	d := newDrill(t, pgtest.Database(t))
	var broken atomic.Bool
	d.embed(outbox.Config{Group: string(g), DatabaseURL: d.db.URL, OnPublished: func(context.Context, pgx.Tx, []int64) error {
		if broken.Load() {
			return errors.New("no account for ada@example.com")
		}
		return nil
	}})
	d.addBystanders()
	broken.Store(true)
	d.publishLate(1)
	v := d.observe(expectedTexts{
		all:   []string{"because OnPublished fails", "Do not restart", "settle_failing", "!ada@", "!may be slow"},
		ready: []string{"no account for"},
	})
	eventually(t, d.db, 0, "SELECT count(*) FROM events.outbox_replica WHERE report::text LIKE '%ada@%'")

	broken.Store(false)
	d.ended("cannot mark")
	d.follow(d.remedies(v, status.ProblemMarks)[0].Command, "Delivering")
	d.delivered("1")
}

func TestDrillFrozenWorker(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := startDrill(t, "--single")
	d.stopWorker()
	frozen := d.startProcess(d.db, "--single", "--sink", "mail="+d.mail.url)
	pgtest.Eventually(t, func() error {
		if owners := statusOf(t, d.db).Workers.Owners; len(owners) != 1 || owners[0].ProcessID != frozen.Process.Pid {
			return fmt.Errorf("the owners are %+v", owners)
		}
		return nil
	})
	send(t, frozen, syscall.SIGSTOP)
	eventually(t, d.db, true, `SELECT bool_or(state_change < now() - $1::interval) FROM pg_stat_activity
		WHERE datname = current_database() AND application_name LIKE 'outbox/owner%'`, status.SilentAfter)
	d.publish(1)
	v := d.observe(expectedTexts{all: []string{"may hang", fmt.Sprint("process ", frozen.Process.Pid), "has been silent for"}})

	// The replica starts only afterwards, since it would end that session by itself.
	d.follow(d.remedies(v, status.ProblemStuck)[0].Command)
	eventually(t, d.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'outbox/owner%'")
	d.startWorker(d.db, "--single")
	d.ended("may hang")
	d.delivered("1")
}

// A handler that hangs first makes the backlog grow, and later counts as stuck.
func TestDrillHangingHandler(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := startDrill(t)
	d.stopWorker()
	d.db.Exec(t, "DELETE FROM events.outbox_minute") // The last call has ended long ago.
	hanging := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }))
	t.Cleanup(hanging.Close)
	stuck := d.startProcess(d.db, "--sink", "mail="+hanging.URL, "--handler-timeout", "1h", "--shutdown-grace", "1ms")
	d.publishLate(1)
	v := d.observe(expectedTexts{all: []string{"mail is behind", "!restart"}, status: []string{"may be slow", fmt.Sprint("process ", stuck.Process.Pid)}})
	d.follow(d.remedies(v, status.ProblemSlow)[0].Command, "4712")

	// A worker has a grace period of one minute after its start. This role cannot see the start
	// time, so the test need not wait.
	_, other := d.db.AsWorker(t)
	d.url = other.URL
	v = d.observe(expectedTexts{all: []string{"mail is stuck", "settle_failing"}})

	d.follow(d.remedies(v, status.ProblemStuck)[0].Command)
	eventually(t, d.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'outbox/listener%'")
	d.startWorker(d.db)
	d.ended("is stuck")
	d.delivered("1")
}

func TestDrillDirectAddressIsCut(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	direct := d.db.Proxy(t)
	d.startWorker(d.db, "--listen-url", d.db.Through(t, direct))
	d.addBystanders()
	direct.Cut()
	v := d.observe(expectedTexts{all: []string{"notifications do not arrive"}, status: []string{"direct address"}, ready: []string{"!not ready", direct.Addr()}})

	withItsSettings := "OUTBOX_LISTEN_URL=" + words.Shell(d.db.Through(t, direct)) + " "
	d.shell("! "+withItsSettings+d.remedies(v, status.ProblemDegraded)[0].Command, "cannot reach PostgreSQL at "+direct.Addr())
	direct.Heal()
	d.ended("do not arrive")
	d.publish(1)
	d.delivered("1")
}

func TestDrillServerIsDown(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	network := d.db.Proxy(t)
	d.url = d.db.Through(t, network)
	d.startWorker(d.db.At(d.url))
	d.addBystanders()
	network.Cut()
	d.publish(1)
	d.observe(expectedTexts{all: []string{network.Addr(), "!lock"}, status: []string{"is it running"}, ready: []string{"not ready", network.Addr()}})

	network.Heal()
	d.ended("cannot reach")
	d.delivered("1")
}

func TestDrillRowSecurity(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	role, worker := d.db.AsWorker(t)
	d.startWorker(worker)
	d.addBystanders()
	d.db.Exec(t, "ALTER TABLE events.outbox ENABLE ROW LEVEL SECURITY")
	d.publishLate(1)
	cause := []string{"ow-level security", role, "!may be slow", "!is stuck", "!✓ a worker delivers"}
	v := d.observe(expectedTexts{all: cause, ready: cause})

	d.follow(d.doctorsRemedy(v, "privileges"))
	d.publish(2) // It wakes the worker before its next poll.
	d.ended("ow-level security")
	d.delivered("1 2")
}

// The remedy would set this machine's clock, so the drill only reads it.
func TestDrillWrongClock(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.startWorker(d.db.At(d.db.ClockAhead(t, "10 minutes")))
	d.observe(expectedTexts{all: []string{"has a wrong clock"}, status: []string{"behind the database's", "timedatectl set-ntp true"}, ready: []string{"behind the database's"}})
}

func TestDrillStalledOutput(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := startDrill(t, "--sink", "pipe=stdout")
	d.worker.stdout.waitFor(t, lines(1))
	d.worker.stdout.mu.Lock() // Simulate a reader that has stalled.
	readAgain := sync.OnceFunc(d.worker.stdout.mu.Unlock)
	defer readAgain()
	d.publishLate(1)
	d.worker.stderr.waitFor(t, contains("receiver_stalled"))
	v := d.observe(expectedTexts{all: []string{"pipe has taken nothing", "read again", "!is stuck", "!may be slow"}, ready: []string{"pipe has taken nothing"}})

	readAgain()
	d.ended("has taken nothing")
	d.follow(d.remedies(v, status.ProblemWorker)[0].Command, "Delivering")
	d.delivered("1")
}

// The worker's pool works through a pooler, so it can still say why it does not deliver.
func TestDrillWorkerWithoutSession(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	direct := d.db.Proxy(t)
	d.startWorker(d.db.At(d.db.Pooled(t)), "--listen-url", d.db.Through(t, direct))
	d.addBystanders()
	direct.Cut()
	d.publish(1)
	cause := []string{"cannot open its session", direct.Addr(), "!program again"}
	v := d.observe(expectedTexts{all: cause, status: []string{"Nobody delivers", "direct address reachable"}, ready: cause})

	direct.Heal()
	d.ended("cannot open its session")
	d.follow(d.remedies(v, status.ProblemWorker)[0].Command, "Delivering")
	d.delivered("1")
}
