package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// rowReaderCommit is the last release whose unnamed group stored its failures in events.outbox.
const rowReaderCommit = "cc51ba7f"

// TestUpgradeWithoutAGroup stops a worker of that release, migrates, and starts this build. Events
// are published throughout, and the old worker leaves its failures to the new one.
func TestUpgradeWithoutAGroup(t *testing.T) {
	tier.In(t, tier.Upgrade)
	programs := map[string]string{oldRelease: documented.BuildRelease(t, "..", rowReaderCommit), newRelease: buildCommand(t)}
	for _, subscribers := range [][]string{{"mail"}, {"mail", "search"}} {
		t.Run(strings.Join(subscribers, " and "), func(t *testing.T) {
			t.Parallel()
			u := newUnnamedUpgrade(t, programs, subscribers)
			u.start(oldRelease)
			u.serves()
			u.worker.terminate()
			u.worker.exitsWith(0)
			u.run(newRelease, "migrate", "up")
			u.start(newRelease)
			u.serves()
			u.checkTable()
			u.finish()
		})
	}
}

func buildCommand(t *testing.T) (program string) {
	program = filepath.Join(t.TempDir(), "outbox")
	out, err := exec.CommandContext(t.Context(), "go", "-C", "../cmd/outbox", "build", "-o", program).CombinedOutput()
	if err != nil {
		t.Fatalf("build the command: %v\n%s", err, out)
	}
	return program
}

const (
	oldRelease = "old"
	newRelease = "new"
)

// unnamedUpgrade is a database with a steady publisher, and the receiver of both releases. The
// table "calls" has each call with its HTTP status. The subscriber "mail" answers 500 to the type
// Fails, and 422 to the type Dies, unless the table "mended" has that type.
type unnamedUpgrade struct {
	release
	programs    map[string]string // by release
	url         string
	subscribers []string
	stopTraffic func()

	worker   *recipeProcess // the one that was started last
	current  string         // its release
	failures []string       // the rows of events.outbox_failures, as they were first seen
	mirrored []int64        // the failed and held events that must be unpublished
}

func newUnnamedUpgrade(t *testing.T, programs map[string]string, subscribers []string) *unnamedUpgrade {
	u := &unnamedUpgrade{release: release{t, pgtest.EmptyDatabase(t)}, programs: programs, subscribers: subscribers}
	u.run(oldRelease, "migrate", "up")
	u.exec(`CREATE TABLE calls (n SERIAL, release TEXT, subscriber TEXT, event_id BIGINT, status INT);
		CREATE INDEX ON calls (event_id);
		CREATE TABLE mended (event_type TEXT);
		CREATE TABLE subscribers (name TEXT);
		CREATE VIEW lacking AS SELECT e.id, s.name FROM (SELECT id FROM events.outbox) e, subscribers s
		EXCEPT SELECT event_id, subscriber FROM calls WHERE status = 200`)
	u.exec("INSERT INTO subscribers SELECT unnest($1::text[])", subscribers)

	receiver := httptest.NewServer(u)
	t.Cleanup(receiver.Close)
	u.url = receiver.URL

	ctx, cancel := context.WithCancel(t.Context())
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for i := 0; pause.For(ctx, 10*time.Millisecond) == nil; i++ {
			_, err := u.db.Pool.Exec(context.Background(), "SELECT events.publish('order', $1::int, 'Paid')", i%32)
			if err != nil {
				t.Errorf("publish: %v", err)
			}
		}
	})
	u.stopTraffic = func() { cancel(); publisher.Wait() }
	t.Cleanup(u.stopTraffic)
	return u
}

func (u *unnamedUpgrade) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	status := http.StatusInternalServerError
	err := u.db.Pool.QueryRow(context.Background(), `INSERT INTO calls VALUES (DEFAULT, $1, $2, $3::text::bigint,
		CASE WHEN $2 <> 'mail' OR $4 = 'Paid' OR $4 IN (TABLE mended) THEN 200 WHEN $4 = 'Fails' THEN 500 ELSE 422 END)
		RETURNING status`, r.Header.Get("Release"), path.Base(r.URL.Path), r.Header.Get("ce-outboxid"), r.Header.Get("ce-type")).Scan(&status)
	if err != nil {
		u.Errorf("record the call: %v", err)
	}
	w.WriteHeader(status)
}

func (u *unnamedUpgrade) command(release string, args ...string) *recipeProcess {
	return startRecipe(u.T, exec.Command(u.programs[release], args...), "DATABASE_URL="+u.db.URL, "OUTBOX_GROUP=")
}

func (u *unnamedUpgrade) run(release string, args ...string) {
	u.Helper()
	u.command(release, args...).exitsWith(0)
}

// start starts a worker in which a second failure waits an hour.
func (u *unnamedUpgrade) start(release string) {
	u.Helper()
	args := []string{"run", "--retry-delays", "1ms,1h", "--webhook-header", "Release:" + release}
	for _, name := range u.subscribers {
		args = append(args, "--sink", name+"="+u.url+"/"+name)
	}
	u.worker = u.command(release, args...)
	u.current = release
	pgtest.Eventually(u, func() error {
		if !strings.Contains(u.worker.output.String(), `"ready"`) {
			return fmt.Errorf("the %s worker is not ready", release)
		}
		return nil
	})
}

// flows waits until a release has delivered more events to each subscriber.
func (u *unnamedUpgrade) flows(release string) {
	u.Helper()
	var after int64
	u.must(u.db.Pool.QueryRow(u.Context(), "SELECT COALESCE(max(n), 0) FROM calls").Scan(&after))
	busy := fmt.Sprintf("(SELECT FROM calls WHERE release = '%s' AND n > %d GROUP BY subscriber HAVING count(*) >= 100) busy", release, after)
	awaitRows(u.T, u.db.Pool, busy, len(u.subscribers), "true")
}

// serves checks that the worker delivers, and has kept the earlier failures. Then it gives that
// worker a dead letter and a waiting retry, each with a later event of its aggregate.
func (u *unnamedUpgrade) serves() {
	u.Helper()
	u.flows(u.current)
	expect.List(u, "the failures under the "+u.current+" release", u.readFailures(), u.failures)

	var dead, retrying, held int64
	key := len(u.failures)
	u.must(u.db.Pool.QueryRow(u.Context(), `SELECT events.publish('refund', $1::int, 'Dies')`, key).Scan(&dead))
	u.exec("SELECT events.publish('refund', $1::int, 'Paid')", key)
	u.must(u.db.Pool.QueryRow(u.Context(), `SELECT events.publish('refund', $1::int, 'Fails'), events.publish('refund', $1::int, 'Paid')`,
		key).Scan(&retrying, &held))
	awaitFailures(u.T, u.db, 2, fmt.Sprintf("id = %d AND dead OR id = %d AND retry_count = 2 AND NOT dead", dead, retrying))
	u.failures = append(u.failures, u.readFailures()[key:]...)
	if u.current == newRelease || len(u.subscribers) == 1 { // With several, the old one publishes them.
		u.mirrored = append(u.mirrored, dead, retrying, held)
	}
}

func (u *unnamedUpgrade) readFailures() []string {
	u.Helper()
	rows, _ := u.db.Pool.Query(u.Context(), `SELECT (id, subscriber, retry_count, last_error, next_retry_at, dead)::text
		FROM events.outbox_failures ORDER BY id`)
	failures, err := pgx.CollectRows(rows, pgx.RowTo[string])
	u.must(err)
	return failures
}

// checkTable compares the specification's backlog, dead letters and retry columns with the calls,
// for the events up to the last held one.
func (u *unnamedUpgrade) checkTable() {
	u.Helper()
	pgtest.Eventually(u, func() error {
		return u.none("unpublished although delivered", fmt.Sprintf(`SELECT id FROM events.outbox
			WHERE published_at IS NULL AND id <= %d EXCEPT SELECT id FROM lacking`, slices.Max(u.mirrored)))
	})
	for _, id := range u.mirrored {
		u.must(u.none("published although undelivered", fmt.Sprint("SELECT id FROM events.outbox WHERE published_at IS NOT NULL AND id = ", id)))
	}
	u.must(u.none("wrong in the query for dead letters", `SELECT id, event_type, retry_count FROM events.outbox
		WHERE published_at IS NULL AND (retry_count >= 10) <> (event_type = 'Dies')`))
	u.must(u.none("not shown in the retry columns", `SELECT id FROM events.outbox e JOIN events.outbox_failures f USING (id)
		WHERE e.published_at IS NULL
		  AND (e.retry_count, e.last_error, e.next_retry_at) IS DISTINCT FROM (f.retry_count, f.last_error, f.next_retry_at)`))
}

// finish mends the retries, and then the dead letters. Each subscriber must have accepted each
// event once, and no worker may have repeated a failed call early.
func (u *unnamedUpgrade) finish() {
	u.Helper()
	u.stopTraffic()
	u.exec("INSERT INTO mended VALUES ('Fails');" + makeRetriesDue + "; NOTIFY " + pgnames.RetryChannel)
	pgtest.Eventually(u, func() error {
		return u.none("lost", "SELECT * FROM lacking JOIN events.outbox USING (id) WHERE event_type <> 'Dies' OR name <> 'mail'")
	})
	u.must(u.none("out of order", `SELECT * FROM (
		SELECT c.subscriber, e.id, lag(e.id) OVER (PARTITION BY c.subscriber, e.aggregate_id ORDER BY c.n) AS before
		FROM calls c JOIN events.outbox e ON e.id = c.event_id) c WHERE before > id`))

	u.exec("INSERT INTO mended VALUES ('Dies')")
	u.retryDead(admin.Filter{State: admin.Dead})
	u.isFinished()
	u.must(u.none("lost", "TABLE lacking"))
	u.must(u.none("repeated, or retried early", `SELECT subscriber, event_id, status, count(*) FROM calls
		GROUP BY 1, 2, 3 HAVING count(*) <> CASE status WHEN 500 THEN 2 ELSE 1 END`))
}
