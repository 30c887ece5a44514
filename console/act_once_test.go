package console_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const (
	recordedActions = "SELECT count(*) FROM events.outbox_action WHERE replayed_since IS NULL"
	// changeable selects everything that an action can change.
	changeable = `SELECT (ARRAY(SELECT w FROM events.outbox_owed w), ARRAY(SELECT paused_at FROM events.outbox_subscriber),
		ARRAY(SELECT key FROM events.outbox_scheduled), ARRAY(SELECT id FROM events.outbox_discarded))::text`
	owe = `INSERT INTO events.outbox_owed SELECT id, 'mail', aggregate_type, aggregate_id, false, 1, 'no', %s FROM events.outbox`
)

// replica returns another console on the same database, behind a transaction pooler.
func (s *site) replica(t *testing.T) *site {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), s.db.Pooled(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return openOn(t, s.db, func(c *console.Config) { c.DB = pool })
}

// refuses posts a form, and fails the test unless the response has the status and each text in
// want.
func (s *site) refuses(t *testing.T, form url.Values, status int, want ...string) string {
	t.Helper()
	code, body := s.request(t, "POST", "act", form)
	isMissing := func(text string) bool { return !strings.Contains(body, text) }
	if code != status || slices.ContainsFunc(want, isMissing) {
		t.Errorf("want status %d with %q, got %d: %s", status, want, code, body)
	}
	return body
}

// isRepeated reports whether page answers a form that was submitted before. Such a page is like a
// confirmation, but has neither a button nor a progress bar.
func isRepeated(page string) bool {
	return strings.Contains(page, confirmation) && !strings.Contains(page, submitButton) && !strings.Contains(page, "<progress")
}

// refusesRepeat posts a form, and fails the test unless the console recognises it as submitted.
func (s *site) refusesRepeat(t *testing.T, form url.Values) string {
	t.Helper()
	page := s.refuses(t, form, http.StatusConflict)
	if !isRepeated(page) {
		t.Errorf("want the page of a repeated form, got: %s", page)
	}
	return page
}

// submitTogether posts a form to each of two consoles, and lets neither commit until both are in a
// transaction. Exactly one must succeed.
func submitTogether(t *testing.T, db *pgtest.DB, forms map[*site]url.Values) {
	t.Helper()
	holder := db.Connect(t)
	if _, err := holder.Exec(t.Context(), "BEGIN; LOCK events.outbox_action IN EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	var requests sync.WaitGroup
	results := make(chan string, len(forms))
	for s, form := range forms {
		requests.Go(func() {
			code, body := s.request(t, "POST", "act", form)
			results <- fmt.Sprint(code, isRepeated(body))
		})
	}
	pgtest.Eventually(t, func() error {
		return db.Pool.QueryRow(t.Context(), `SELECT FROM pg_stat_activity
			WHERE datname = current_database() AND wait_event_type = 'Lock' HAVING count(*) = 2`).Scan()
	})
	if _, err := holder.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	requests.Wait()
	got := []string{<-results, <-results}
	slices.Sort(got)
	if want := []string{"200 false", "409 true"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAFormActsOnce(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	s := open(t, nil)
	other := s.replica(t)
	s.addDelivered(t, "Paid", 1)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('sms')")
	died := fmt.Sprintf(owe, "'infinity'")
	const paused = "UPDATE events.outbox_subscriber SET paused_at = now() WHERE name = 'mail'"

	for _, c := range []struct {
		name, page, state string
		input             url.Values // the pressed button, or the typed number
	}{
		{"resume on the overview", "", paused + ";" + died, url.Values{"subscriber": {"mail"}}},
		{"retry on the event's page", "event?id=1", died, url.Values{"do": {"retry"}, "subscriber": {"mail"}}},
		{"retry", "confirm?do=retry&state=dead", died, nil},
		{"resend", "confirm?do=resend&id=1", "", nil},
		{"pass", "confirm?do=pass&id=1", fmt.Sprintf(owe, "now() + '1h'"), nil},
		{"discard", "confirm?do=discard&id=1", died, nil},
		{"pause", "confirm?do=pause&subscriber=mail", "", nil},
		{"resume", "confirm?do=resume&subscriber=mail", paused, nil},
		{"replay", "confirm?do=replay&subscriber=mail&since=7d", "", url.Values{"typed": {"1"}}},
		{"cancel", "confirm?do=cancel&key=k", `SELECT events.schedule('k', now() + '1h', 'order', 1, 'Due');
			UPDATE events.outbox_scheduled SET scheduled_at = '2020-01-01'`, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			restore := "DELETE FROM events.outbox_owed; DELETE FROM events.outbox_stopped; UPDATE events.outbox_subscriber SET paused_at = NULL;" + c.state
			load := func() url.Values {
				form := hidden(openOn(t, s.db, nil).shows(t, c.page)) // A new console has no cached overview.
				maps.Copy(form, c.input)
				return form
			}
			s.db.Exec(t, "DELETE FROM events.outbox_action;"+restore)
			form := load()

			// A submission that changes nothing does not use up the form.
			s.db.Exec(t, "ALTER TABLE events.outbox_action ADD CONSTRAINT broken CHECK (false)")
			s.refuses(t, form, http.StatusServiceUnavailable, "broken")
			s.db.Exec(t, "ALTER TABLE events.outbox_action DROP CONSTRAINT broken")

			submitTogether(t, s.db, map[*site]url.Values{s: form, other: form})
			s.wantRow(t, recordedActions, "1")

			// The form stays used when the state has returned, and after a restart.
			s.db.Exec(t, restore)
			var before string
			if err := s.db.Pool.QueryRow(t.Context(), changeable).Scan(&before); err != nil {
				t.Fatal(err)
			}
			page := openOn(t, s.db, nil).refusesRepeat(t, form)
			wantIn(t, page, lead, "ana")
			s.wantRow(t, changeable, before)
			s.shows(t, wayBack(t, page))

			// A new form acts, and so does a request without an id.
			other.submit(t, load())
			form.Del("action-id")
			for range 2 {
				s.db.Exec(t, restore)
				s.submit(t, form)
			}
			s.wantRow(t, recordedActions, "4")
		})
	}

	// Two submissions of a large action can be at different batches, where no row lock orders them.
	t.Run("without a common row", func(t *testing.T) {
		s.addDelivered(t, "Paid", 1)
		form := hidden(s.shows(t, "confirm?do=resend&id=1&subscriber=mail"))
		second := maps.Clone(form)
		second.Set("part", "mail 2")
		submitTogether(t, s.db, map[*site]url.Values{s: form, other: second})
	})

	t.Run("an invalid id", func(t *testing.T) {
		s.refuses(t, url.Values{"do": {"pause"}, "subscriber": {"mail"}, "action-id": {"7"}}, http.StatusBadRequest)
	})
}

func TestAnInterruptedActionIsNotReportedAsDone(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDelivered(t, "Paid", 501) // one more than a batch
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
	died := fmt.Sprintf(owe, "'infinity'")
	resend := "do=resend"
	for id := 1; id <= 501; id++ {
		resend += fmt.Sprintf("&id=%d", id)
	}

	for query, state := range map[string]string{
		"do=retry&state=dead":                died,
		"do=discard&state=dead":              died,
		"do=pass&state=retrying":             fmt.Sprintf(owe, "now() + '1h'"),
		"do=replay&subscriber=mail&since=7d": "",
		resend:                               "",
	} {
		s.db.Exec(t, "DELETE FROM events.outbox_owed; DELETE FROM events.outbox_action; DELETE FROM events.outbox_stopped;"+state)
		form := hidden(s.shows(t, "confirm?"+query))
		form.Set("typed", "501")
		s.db.Exec(t, "CREATE UNIQUE INDEX one_batch ON events.outbox_action (id)")
		wantNumbers(t, s.refuses(t, form, http.StatusServiceUnavailable), emptyState, "500")
		s.db.Exec(t, "DROP INDEX events.one_batch")
		wantIn(t, s.refusesRepeat(t, form), confirmation, warning)
		s.wantRow(t, recordedActions, "1")
	}
}

// A browser loads the confirmation again after Back, because pages are not cached.
func TestAConfirmationKeepsItsIDInTheBrowsersHistory(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('sms')")
	var last string
	s.Client().CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		last = r.URL.RawQuery
		return nil
	}
	_, page := s.request(t, "GET", "confirm?do=pause&subscriber=mail", nil, "Accept", "text/html")
	visited := "confirm?" + last
	reloaded := s.shows(t, visited)

	s.submit(t, hidden(page))
	s.refusesRepeat(t, hidden(reloaded))
	wantAbsent(t, s.shows(t, visited, confirmation), "<button")
	s.submit(t, hidden(s.shows(t, strings.Replace(visited, "mail", "sms", 1))))
}
