//go:build unix

package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
)

// Publishers that wait for a lock take all sessions of the pooler.
func TestDrillPoolerFilledByLock(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const sessions = 3
	d := newDrill(t, pgtest.Database(t))
	pooler := d.db.PgBouncer(t, "pool_mode = transaction", fmt.Sprint("default_pool_size = ", sessions))
	pooled := d.db.At(pooler.URL + "&default_query_exec_mode=exec")
	d.startWorker(pooled, "--listen-url", d.db.URL)
	d.addBystanders()
	holder := d.session("deploy", "BEGIN; LOCK events.outbox").PgConn().PID()
	var clients sync.WaitGroup
	for range sessions {
		conn := pooled.Connect(t)
		clients.Go(func() { _, _ = conn.Exec(t.Context(), "SELECT FROM events.outbox") })
	}
	t.Cleanup(clients.Wait)
	cause := []string{fmt.Sprint("is locked by session ", holder)}

	d.url = pooled.URL
	d.observe(expectedTexts{all: []string{"locked table can fill the pool", "direct address", "!too small"}, ready: cause})
	if o := outboxOn(t, pooled, "doctor", "--listen-url", d.db.URL); !strings.Contains(o.stdout, cause[0]) {
		t.Errorf("doctor does not use the direct address: %s", o.stdout)
	}
	d.url = d.db.URL
	v := d.observe(expectedTexts{all: cause, ready: cause})

	d.follow(d.remedies(v, status.ProblemLocked)[0].Command)
	d.ended("is locked by")
	d.publish(1)
	d.delivered("1")
	d.keptItsSession()
}

// The pooler's sessions stay read-only after the setting has ended.
func TestDrillPoolerKeepsReadOnlySessions(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	role, worker := d.db.AsWorker(t)
	pooler := worker.PgBouncer(t, "pool_mode = transaction", "default_pool_size = 1")
	d.startWorker(d.db.At(pooler.URL+"&default_query_exec_mode=exec"), "--listen-url", worker.URL)
	d.addBystanders()
	d.db.Exec(t, "ALTER ROLE "+role+" SET default_transaction_read_only = on")
	pooler.Tell(t, "RECONNECT")
	d.publishLate(1)
	v := d.observe(expectedTexts{all: []string{"is read-only", "let any pooler reconnect"}, ready: []string{"cannot be marked", "is read-only"}})

	d.follow(d.remedies(v, status.ProblemReadOnly)[0].Command)
	v = d.observe(expectedTexts{all: []string{"A pooler keeps sessions", "!is stuck", "!may be slow"}, ready: []string{"read-only"}})
	d.eventually(func() error { // The session may be busy at that moment.
		d.follow(d.remedies(v, status.ProblemMarks)[0].Command)
		return d.checkWritable(pooler)
	})
	d.ended("read-only")
	d.delivered("1")
	d.keptItsSession()
}

// checkWritable returns an error unless the pooler's next session can write.
func (d *drill) checkWritable(pooler *pgtest.PgBouncer) error {
	_, err := d.db.At(pooler.URL).Connect(d.t).Exec(d.t.Context(), "DELETE FROM events.outbox_minute WHERE false")
	return err
}
