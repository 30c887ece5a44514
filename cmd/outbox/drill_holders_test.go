//go:build unix

package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func TestDrillLeftoverLocks(t *testing.T) {
	t.Parallel()
	keys := pgnames.KeysOf(1)
	whole := fmt.Sprintf("SELECT pg_advisory_lock(%d, 64);", keys.Partition)
	owner := fmt.Sprintf("SELECT pg_advisory_lock_shared(%d, 0);", keys.Owner)
	member := fmt.Sprintf("SELECT pg_advisory_lock_shared(%d, 0);", keys.Member)
	leader := fmt.Sprintf("SELECT pg_advisory_lock(%d, 0);", keys.Leader)
	for name, c := range map[string]struct {
		application string
		sessions    []string
		pooler      bool
	}{
		"all in a pooler's session": {"shop", []string{owner + member + leader + whole}, true},
		"spread over sessions":      {"psql", []string{owner, member, leader, whole}, false},
		"under a worker's name":     {pgnames.OwnerApplication, []string{whole}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startDrill(t, "--group", "billing")
			d.stopWorker()
			url := d.db.URL
			if c.pooler {
				url = d.db.PgBouncers(t, 3).URL
			}
			want := []string{"not a worker", "!estart that worker", "!is behind"}
			for _, locks := range c.sessions {
				conn, err := pgx.Connect(t.Context(), url+"&application_name="+c.application)
				if err != nil {
					t.Fatal(err)
				}
				defer database.Close(t.Context(), conn)
				results, err := conn.PgConn().Exec(t.Context(), "SELECT pg_backend_pid();"+locks).ReadAll()
				if err != nil {
					t.Fatal(err)
				}
				want = append(want, fmt.Sprintf("%s (%s)", results[0].Rows[0][0], c.application))
			}
			d.worker = start(t, d.db, nil, "run", "--group", "billing", "--sink", "mail="+d.mail.url)
			d.publishLate(1)
			_, other := d.db.AsWorker(t) // This role cannot see the state of other sessions.
			d.url = other.URL
			v := d.observe(expectedTexts{all: want, status: []string{"partly served"}})

			d.url = d.db.URL
			d.follow(d.remedies(v, status.ProblemStuck)[0].Command)
			d.ended("not a worker")
			d.delivered("1")
			d.keptItsSession()
		})
	}
}

func TestWorkersAreNotTakenForLeftovers(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	renaming := db.Rewritten(t, func(startup map[string]string) { startup["application_name"] = "proxy" })
	for _, url := range []string{db.URL, db.LikeSupavisor(t), renaming} {
		startWorker(t, db.At(url), "--group", "billing", "--sink", "discard")
	}
	startWorker(t, db.At(db.PgBouncers(t, 3).URL), "--group", "search", "--sink", "discard", "--pooled")
	// A worker of an early release writes no report, and keeps the name that a proxy gives it.
	_, err := db.Connect(t).Exec(t.Context(), fmt.Sprintf(
		"SET application_name = 'Supavisor - outbox/owner'; SELECT pg_advisory_lock_shared(%d, 0)", pgnames.KeysOf(1).Owner))
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, db, 2, "SELECT count(*) FROM events.outbox_subscriber")
	_, other := db.AsWorker(t)
	for _, as := range []*pgtest.DB{db, other} {
		got := outboxOn(t, as, "status", "-o", "json").succeeds(t).stdout
		if strings.Contains(got, "not a worker") {
			t.Errorf("got %s, want only workers", got)
		}
	}
}
