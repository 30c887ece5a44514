package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// Ann's events are queued behind a running handler, and Bob's wait behind a retry.
func TestEraseUnderRunningWorkers(t *testing.T) {
	t.Parallel()
	for name, groups := range map[string][]string{
		"named replicas":               {defaultGroup, defaultGroup},
		"unnamed replicas and a group": {"", "", "crm"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eraseUnder(t, groups)
		})
	}
}

func eraseUnder(t *testing.T, groups []string) {
	db := pgtest.Database(t)
	subscribers := len(slices.Compact(slices.Clone(groups)))
	if _, err := audit.Create(t.Context(), db.Pool); err != nil {
		t.Fatal(err)
	}
	calls := make(chan *outbox.Event, 100)
	release := make(chan struct{})
	handler := outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		calls <- e
		switch refusal := fmt.Errorf("no mail to %s", e.Data); e.Type {
		case "Slow":
			select {
			case <-release:
			case <-t.Context().Done():
			}
			return outbox.Permanent(refusal)
		case "Failing":
			return refusal
		}
		return nil
	})
	expect := func(want ...string) {
		t.Helper()
		want = slices.Repeat(want, subscribers)
		for len(want) > 0 {
			e := receive(t, calls)
			i := slices.Index(want, e.Aggregate()+" "+e.Type)
			if i < 0 {
				t.Fatalf("got %s %s, want %q", e.Aggregate(), e.Type, want)
			}
			want = slices.Delete(want, i, i+1)
		}
	}
	var workers []*running
	for _, group := range groups {
		cfg := outbox.Config{DatabaseURL: db.URL, Group: orUnnamed(group), Audit: group == groups[0], Retry: outbox.Ladder(never)}
		workers = append(workers, startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "mail", handler) }))
	}
	waitEqualParts(t, workers[:min(2, len(workers))])
	db.Exec(t, `SELECT events.publish('customer', k, t, to_jsonb(k || '@shop.test'))
		FROM unnest('{ann, ann, ann, bob, bob}'::text[], '{Registered, Slow, Queued, Failing, Blocked}'::text[]) u (k, t)`)
	expect("customer/ann Registered", "customer/ann Slow", "customer/bob Failing")
	eventually(t, db.Pool, 1, "id IN (SELECT outbox_id FROM audit.events) AND event_type = 'Registered'")
	awaitFailures(t, db, subscribers, "event_type = 'Failing' AND retry_count = 1")

	for _, name := range []string{"customer/ann", "customer/bob"} {
		if _, err := admin.Erase(t.Context(), db.Pool, name, admin.EraseOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	// A worker that has seen this pause has seen the erasures too.
	db.Exec(t, "UPDATE events.outbox_subscriber SET paused_at = now(); NOTIFY "+pgnames.RetryChannel)
	for _, w := range workers {
		w.waitForLog("subscriber_paused")
	}
	close(release)
	db.Exec(t, `UPDATE events.outbox_subscriber SET paused_at = NULL;
		SELECT events.publish('customer', 'ann', 'Later'), events.publish('customer', 'bob', 'Later'); NOTIFY `+pgnames.RetryChannel)
	expect("customer/ann Later", "customer/bob Later")
	for _, w := range workers { // Workers write their history when they stop.
		if err := w.stop(); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(t.TempDir(), "dump.sql")
	db.Client(t, "pg_dump", "--data-only", "--file="+file)
	if dump, err := os.ReadFile(file); err != nil || bytes.Contains(dump, []byte("@shop.test")) || !bytes.Contains(dump, []byte("Later")) {
		t.Errorf("%v: %s", err, dump)
	}
}
