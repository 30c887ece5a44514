package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const subscribeLedger = `PaymentSucceeded.SubscribeTxBatch(worker, "ledger", pool,
		func(ctx context.Context, tx pgx.Tx, e *outbox.Event, _ Payment) error {
			_, err := tx.Exec(ctx, "INSERT INTO booked (event, account) SELECT $1, $2 FROM pg_sleep(0.005)", e.ID, e.AggregateKey())
			return err
		})
	`

// The README's program, with a ledger added, runs in the recommended set-up.
func TestReadmeProgramBehindPoolers(t *testing.T) {
	tier.In(t, tier.Pooler)
	t.Parallel()
	const run = "return worker.Run"
	source := strings.Replace(documented.Code(t, "../README.md")["Use it in Go"]["go"], run, subscribeLedger+run, 1)
	program := filepath.Join(t.TempDir(), "billing")
	err := os.WriteFile(program+".go", []byte(source), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	output, err := exec.Command("go", "build", "-o", program, program+".go").CombinedOutput()
	if err != nil {
		t.Fatalf("build: %v\n%s", err, output)
	}

	db := pgtest.EmptyDatabase(t)
	db.Exec(t, "CREATE TABLE booked (place serial, event bigint, account text, tx bigint DEFAULT txid_current())")
	pooler := db.PgBouncers(t, 3)
	direct := db.Proxy(t)
	service := &running{log: &logBuffer{}}
	start := func() *exec.Cmd {
		process := exec.CommandContext(t.Context(), program)
		process.Env = append(os.Environ(), "DATABASE_URL="+unprepared(pooler.URL), "DIRECT_URL="+db.Through(t, direct))
		process.Stderr = service.log
		err := process.Start()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = process.Wait() })
		return process
	}
	defer func() {
		if t.Failed() {
			t.Log(service.log)
		}
	}()
	const burst = 1000
	beginBurst := func() { // It returns while the burst is being booked.
		db.Exec(t, `SELECT events.publish('subscription', i % 50, 'PaymentSucceeded', '{"amount": 1}') FROM generate_series(1, $1::int) i`, burst)
		awaitRows(t, db.Pool, "(SELECT max(event) FROM booked) b", 1, "max > (SELECT max(id) - 1000 FROM events.outbox)")
	}

	first := start()
	awaitRows(t, db.Pool, "booked", 1, "true")
	beginBurst()
	pooler.Restart(t)
	beginBurst()
	direct.Cut()
	awaitLog(t, service, "leads through a pooler") // The worker has refused the main address.
	direct.Heal()
	beginBurst()

	// A successor gets the group's locks only if none is left in the pooler.
	_ = first.Process.Signal(syscall.SIGTERM)
	err = first.Wait()
	if err != nil {
		t.Errorf("the program ended with %v, want a clean stop", err)
	}
	start()
	const events = 3*burst + 2 // Each start publishes one.
	eventually(t, db.Pool, events, isDelivered)
	awaitRows(t, db.Pool, "booked", events, "true")
	const inOrder = "(SELECT event, lag(event, 1, 0) OVER (PARTITION BY account ORDER BY place) AS previous FROM booked) b"
	awaitRows(t, db.Pool, inOrder, events, "event > previous")
	awaitRows(t, db.Pool, "(SELECT count(DISTINCT tx) < count(*) AS shared FROM booked) b", 1, "shared")
}
