package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// In each kind of group, the specification's query finds the dead letters of `outbox dead list` in
// the view. Its DELETE removes a dead letter, at the latest after the command in the hint.
func TestDeadLettersInSQL(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnprocessableEntity)
	}))
	t.Cleanup(receiver.Close)
	sink := func(name string) string {
		return fmt.Sprintf(" --sink %s=%s/%[1]s --sink-types %[1]s=Paid", name, receiver.URL)
	}
	for name, c := range map[string]struct{ flags, want string }{
		"a named group":     {"--group billing" + sink("mail"), "1:billing/mail 2:"},
		"the unnamed group": {inUnnamedGroup + sink("crm") + sink("mail"), "1:crm 1:mail 2:"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			startWorker(t, db, strings.Fields(c.flags)...)
			db.Exec(t, "SELECT events.publish('order', 1, 'Paid'), events.publish('order', 2, 'Unwanted')")
			eventually(t, db, c.want, `SELECT array_to_string(ARRAY(SELECT id || ':' || subscriber FROM events.outbox_failures
				WHERE retry_count >= 10 AND published_at IS NULL AND last_error IS NOT NULL ORDER BY 1), ' ')`)

			listed := regexp.MustCompile(`(?m)^\d+`).FindAllString(outboxOn(t, db, "dead", "list").succeeds(t).stdout, -1)
			slices.Sort(listed)
			dead := query[[]string](t, db, "SELECT array_agg(id::text ORDER BY id) FROM events.outbox_failures WHERE dead")
			if !slices.Equal(listed, dead) {
				t.Errorf("the command lists %v, and the view %v", listed, dead)
			}

			for _, id := range slices.Compact(dead) {
				deletion := "DELETE FROM events.outbox WHERE id = " + id
				hint := regexp.MustCompile("`outbox ([^`]*) ID`").FindStringSubmatch(db.Client(t, "psql", "-c", deletion))
				if hint != nil {
					outboxOn(t, db, append(strings.Fields(hint[1]), id, "--yes")...).succeeds(t)
					db.Exec(t, deletion)
				}
				if query[bool](t, db, "SELECT EXISTS (SELECT FROM events.outbox WHERE id = "+id+")") {
					t.Errorf("event %s is left after the hint %q", id, hint)
				}
			}
		})
	}
}
