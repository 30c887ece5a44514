//go:build unix

package main

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// Operators pause PgBouncer, repack tables and build an index, while two replicas deliver a steady
// stream of events.
func TestMaintenanceBesidePooledReplicas(t *testing.T) {
	tier.In(t, tier.Failover)
	t.Parallel()
	for _, size := range []int{2, 20} {
		t.Run(fmt.Sprint("a pool of ", size), func(t *testing.T) {
			t.Parallel()
			maintainBesideReplicas(t, size)
		})
	}
}

func maintainBesideReplicas(t *testing.T, poolSize int) {
	db := pgtest.Database(t)
	db.Exec(t, "CREATE EXTENSION pg_repack; CREATE TABLE public.invoices AS SELECT generate_series(1, 1000) AS id")
	db.Exec(t, "ALTER TABLE public.invoices ADD PRIMARY KEY (id)")
	pooler := db.PgBouncer(t, "pool_mode = transaction", fmt.Sprint("default_pool_size = ", poolSize), "client_idle_timeout = 3")
	events := &numberedEvents{t: t, db: db, seen: map[int]bool{}}
	receiver := httptest.NewServer(events)
	t.Cleanup(receiver.Close)
	args := []string{"run", "--pooled", "--sink", receiver.URL + "/hook"}
	owner := startReplica(t, pooler.URL, args, "owner")
	standby := startReplica(t, pooler.URL, args, "standby")

	// underLoad runs a task while events come, and then waits for them.
	underLoad := func(name string, task func()) {
		stop := events.keepPublishing()
		func() {
			defer stop()
			task()
		}()
		events.arrived(name)
	}
	timed := func(name string, task func()) {
		began := time.Now()
		task()
		took := time.Since(began).Round(10 * time.Millisecond)
		t.Logf("%s took %s", name, took)
		if took >= 10*time.Second {
			t.Errorf("%s has waited too long", name)
		}
	}

	underLoad("renewals", func() {
		time.Sleep(6 * time.Second) // a standby has to outlast client_idle_timeout
		timed("pg_repack of another table", func() { db.Client(t, "pg_repack", "--no-kill-backend", "--table=public.invoices") })
		timed("CREATE INDEX CONCURRENTLY", func() { db.Exec(t, "CREATE INDEX CONCURRENTLY ON public.invoices (id)") })
	})
	if log := owner.log.String() + standby.log.String(); strings.Contains(log, `"warn"`) {
		t.Errorf("the replicas have warned:\n%s", log)
	}
	underLoad("a repacked outbox", func() {
		timed("pg_repack of the outbox", func() { db.Client(t, "pg_repack", "--table=events.outbox") })
	})
	// The second one outlasts the timeout of a try.
	for _, length := range []time.Duration{0, 12 * time.Second} {
		underLoad(fmt.Sprint("a pause of ", length), func() {
			timed("PAUSE", func() { pooler.Tell(t, "PAUSE") })
			time.Sleep(length)
			pooler.Tell(t, "RESUME")
		})
	}
	if events.repeats > 0 || strings.Contains(standby.log.String(), `"owner"`) {
		t.Errorf("%d repeats, and the standby's log is:\n%s", events.repeats, standby.log)
	}
	underLoad("a frozen owner", func() {
		owner.signal(t, syscall.SIGSTOP)
		timed("PAUSE beside a frozen owner", func() { pooler.Tell(t, "PAUSE") })
		pooler.Tell(t, "RESUME")
		standby.log.waitFor(t, contains(`"owner"`))
		owner.signal(t, syscall.SIGCONT)
		owner.log.waitFor(t, contains(`"standby"`))
	})
}

// keepPublishing publishes about 200 events a second, until stop is called.
func (r *numberedEvents) keepPublishing() (stop func()) {
	done := make(chan struct{})
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for {
			r.publish(numberedAggregates, 4*time.Millisecond)
			select {
			case <-done:
				return
			default:
			}
		}
	})
	return func() {
		close(done)
		publisher.Wait()
	}
}
