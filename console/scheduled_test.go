package console_test

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/operate/inspect"
)

const scheduleReminder = `SELECT events.schedule('remind/bo@example.com', '2100-01-01Z', 'customer', 'bo@example.com', 'Reminder', '{"secret": 42}')`

const reminderPage = "scheduled?key=remind/bo@example.com"

// addScheduled schedules 42 events, of which two are overdue.
func (s *site) addScheduled(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `SELECT events.schedule('k' || i, now() + '1 day', 'order', i, 'Reminder') FROM generate_series(10, 49) i;
		SELECT events.schedule(k, now() - '1h'::interval, 'order', 1, 'Reminder') FROM unnest('{late,refused}'::text[]) k;
		UPDATE events.outbox_scheduled SET scheduled_at = now(); -- Only the keys tell them apart.
		UPDATE events.outbox_scheduled SET retry_at = now() + '5 min', last_error = 'violates a check' WHERE key = 'refused'`)
}

func TestScheduledList(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addScheduled(t)
	overview := s.shows(t, "")
	overdue := s.shows(t, linkTo(t, overview, "scheduled?overdue"), "icon warn", "violates a check")
	if keys := rowLinks(overdue); !slices.Equal(keys, []string{"late", "refused"}) {
		t.Errorf("overdue: %v", keys)
	}
	s.shows(t, "scheduled?overdue&key-prefix=k10", emptyState)
	if keys := rowLinks(s.shows(t, "scheduled?key-prefix=k2")); len(keys) != 10 || keys[0] != "k20" {
		t.Errorf("by prefix: %v", keys)
	}

	wantNumbers(t, overview, `class="scheduled-summary"`, "42")
	first := s.shows(t, linkTo(t, element(t, overview, `class="scheduled-summary"`), "href"), ">order/10<")
	s.db.Exec(t, `SELECT events.cancel('k32')`) // the last of the page
	second := s.shows(t, linkTo(t, first, nextPage))
	wantAbsent(t, second, nextPage, "icon warn")
	want := []string{"late", "refused"}
	for i := 10; i < 50; i++ {
		want = append(want, fmt.Sprint("k", i))
	}
	if keys := rowLinks(first + second); !slices.Equal(keys, want) {
		t.Errorf("all pages: %v", keys)
	}
}

// addFarScheduled schedules two events behind as many as one step of a search reads.
func (s *site) addFarScheduled(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_scheduled (key, due_at, aggregate_type, aggregate_id, event_type, payload)
		SELECT i, '2100-01-01Z', 'order', gen_random_uuid(), 'Reminder', '{}' FROM generate_series(1, $1::int) i`, inspect.LookAtMost)
	s.db.Exec(t, `SELECT events.schedule(k, '2200-01-01Z', 'order', 1, 'Reminder') FROM unnest('{far,farther}'::text[]) k`)
}

func TestScheduledSearchIsBounded(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addFarScheduled(t)
	for _, prefix := range []string{"fa", "far"} {
		if got := fmt.Sprint(rowLinks(s.shows(t, "scheduled?key-prefix="+prefix))); got != "[far farther]" {
			t.Errorf("with enough time, the prefix %s finds %s", prefix, got)
		}
	}

	s.hurried = true
	s.shows(t, "scheduled?key-prefix=fa", emptyState, nextPage)
	first := s.shows(t, "scheduled?key-prefix=far")
	wantIn(t, first, pager, "1 Jan 2100")
	second := s.shows(t, linkTo(t, first, nextPage))
	if got := fmt.Sprint(rowLinks(first), rowLinks(second)); got != "[far] [farther]" {
		t.Errorf("the two steps found %s", got)
	}
}

func TestScheduledPayloads(t *testing.T) {
	t.Parallel()
	for _, policy := range []console.Payloads{console.PayloadsShown, console.PayloadsAsked, console.PayloadsHidden} {
		s := open(t, func(c *console.Config) { c.Payloads = policy })
		s.db.Exec(t, scheduleReminder)
		for path, want := range map[string]bool{
			"scheduled":                    false,
			reminderPage:                   policy == console.PayloadsShown,
			reminderPage + "&payload=show": policy != console.PayloadsHidden,
		} {
			page := s.shows(t, path, "Reminder")
			if strings.Contains(page, "secret") != want {
				t.Errorf("%s, %s: want the payload shown: %t", policy, path, want)
			}
			if strings.Contains(page, "order_id=17") == (policy == console.PayloadsHidden) {
				t.Errorf("%s: the search box is wrong about searching data", policy)
			}
		}
		if strings.Contains(s.log.String(), "payload_shown") != (policy == console.PayloadsAsked) {
			t.Errorf("%s: log: %s", policy, &s.log)
		}
		wantAbsent(t, s.log.String(), "example.com")
	}
}

func TestCancelScheduled(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	scheduleAndAsk := func() url.Values {
		s.db.Exec(t, scheduleReminder)
		link := linkTo(t, s.shows(t, reminderPage), "do=cancel")
		return hidden(s.shows(t, link, "1 Jan 2100", "outbox scheduled cancel remind/bo@example.com"))
	}
	const counts = `SELECT ((SELECT count(*) FROM events.outbox_scheduled), (SELECT count(*) FROM events.outbox))`
	for _, race := range []struct{ meanwhile, counts string }{
		{scheduleReminder, "(1,0)"},
		{"UPDATE events.outbox_scheduled SET due_at = now(); SELECT events.outbox_move_due()", "(0,1)"},
	} {
		form := scheduleAndAsk()
		s.db.Exec(t, race.meanwhile)
		s.refuses(t, form, http.StatusConflict, emptyState)
		s.wantRow(t, counts, race.counts)
	}

	s.submit(t, scheduleAndAsk(), notice, emptyState)
	s.wantRow(t, "SELECT (verb, operator, about) FROM events.outbox_action", `(cancel,ana,"Reminder, due 2100-01-01T00:00:00Z")`)
	if !strings.Contains(s.log.String(), `"level":"info","action":"cancel","by":"ana"`) {
		t.Errorf("log: %s", &s.log)
	}
	wantAbsent(t, s.log.String(), "example.com")
}
