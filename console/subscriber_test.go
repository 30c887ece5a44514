package console_test

import (
	"context"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// linkTo returns the target of the first link whose markup, on one line, contains text.
func linkTo(t *testing.T, page, text string) string {
	t.Helper()
	for _, link := range regexp.MustCompile(`<a [^>]*?href="([^"]*)"(.*?)</a>`).FindAllStringSubmatch(page, -1) {
		if strings.Contains(link[2], text) {
			return html.UnescapeString(link[1])
		}
	}
	t.Fatalf("no link has %q: %s", text, page)
	return ""
}

// rowLinks returns the first parameter of each row's link: an event's id, or a key.
func rowLinks(page string) []string {
	var found []string
	for _, m := range regexp.MustCompile(`class="name"><a [^>]*?href="\w+\?\w+=([^"]*)"`).FindAllStringSubmatch(page, -1) {
		found = append(found, m[1])
	}
	return found
}

func wantAbsent(t *testing.T, page string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(page, text) {
			t.Errorf("%q is in: %s", text, page)
		}
	}
}

// addDelivered adds events that occurred two hours ago, each of its own aggregate.
func (s *site) addDelivered(t *testing.T, eventType string, count int) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
		SELECT 'order', gen_random_uuid(), $1, '{}', now() - '2h'::interval, now() FROM generate_series(1, $2::int)`, eventType, count)
}

func TestSubscriberPage(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDelivered(t, "Paid", 3)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', NULL), ('sms', now());
		INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since, types) VALUES ('search/index', 'search', '-infinity', '{Pa*}');
		INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('Paid', '{order}', '{}', '{}', '{search/index}')`)

	link := linkTo(t, s.shows(t, ""), ">search/index")
	if other := linkTo(t, s.shows(t, "catalogue"), ">search/index"); other != link {
		t.Errorf("the overview leads to %s, the catalogue to %s", link, other)
	}
	page := s.shows(t, link, "<h1>search/index</h1>", "Nobody delivers", "Group search is down", "outbox group forget search", ">Pa*<", ">Paid</a>")
	wantAbsent(t, page, "The unnamed group is down", "sms is paused")
	if !regexp.MustCompile(`(?s)Lag</span>\s*<strong>3<.*Oldest</span>\s*<strong>2 h<`).MatchString(page) {
		t.Errorf("want a lag of 3 events and two hours: %s", page)
	}

	page = s.shows(t, "subscriber?name=mail", "The unnamed group is down")
	wantAbsent(t, page, "Group search is down", "sms is paused")
	page = s.submit(t, hidden(s.shows(t, linkTo(t, page, "Pause…"))), "<h1>mail</h1>", "mail is paused")
	page = s.submit(t, hidden(s.shows(t, linkTo(t, page, "Resume…"))), "<h1>mail</h1>")
	wantAbsent(t, page, "is paused")
}

func TestSubscriberPageNamesItsReplicas(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: s.db.URL, Group: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	err = worker.Subscribe(outbox.AnyType, "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, worker)
	select {
	case <-worker.Ready():
	case <-time.After(time.Minute):
		t.Fatal("the worker is not ready")
	}
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, missing_since) VALUES ('shop/sms', 'shop', now())`)

	s.shows(t, "subscriber?name=shop/mail", "shop: mail", " of 64", "all types")
	wantAbsent(t, s.shows(t, "subscriber?name=shop/sms", "shop/sms is missing", "sees no worker"), "shop: mail")
}

// One error text is a substring of another, and both occur in two states.
func TestFailuresByErrorLeadToExactlyTheirEvents(t *testing.T) {
	t.Parallel()
	const (
		lastError = `CASE WHEN id % 10 = 0 THEN 'read ' ELSE '' END || 'timeout after ' || id || ' s'`
		nextRetry = `CASE WHEN id > 30 THEN 'infinity' ELSE now() + '1h' END`
	)
	for name, setup := range map[string]string{
		"lone subscriber": `UPDATE events.outbox SET retry_count = 1, last_error = ` + lastError + `, next_retry_at = ` + nextRetry,
		"one of two": `UPDATE events.outbox SET published_at = now();
			INSERT INTO events.outbox_subscriber (name) VALUES ('crm');
			INSERT INTO events.outbox_owed SELECT id, s, aggregate_type, aggregate_id, false, 1, ` + lastError + `, ` + nextRetry + `
			FROM events.outbox, unnest('{crm,mail}'::text[]) s`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
				SELECT events.publish('order', i, 'Paid') FROM generate_series(1, 40) i;`+setup)
			page := s.shows(t, "subscriber?name=mail")
			for example, want := range map[string]string{
				"read timeout after 30 s": "30 20 10",
				"read timeout after 40 s": "40",
				"timeout after 39 s":      "39 38 37 36 35 34 33 32 31",
			} {
				if got := strings.Join(rowLinks(s.shows(t, linkTo(t, page, example))), " "); got != want {
					t.Errorf("%s leads to %s, want %s", example, got, want)
				}
			}
			list := s.shows(t, linkTo(t, page, "timeout after 29 s"), "27 events with this error", ">order/29<")
			if rest := rowLinks(s.shows(t, linkTo(t, list, "Older"))); !slices.Equal(rest, []string{"2", "1"}) {
				t.Errorf("the second page has %v", rest)
			}

			progress := s.submit(t, hidden(s.shows(t, linkTo(t, list, "Retry 27"), "Retry 27 events for mail now?")), "<dt>Delivered")
			wantAbsent(t, progress, "Published")
			s.wantRow(t, `SELECT (count(*), bool_and(last_error LIKE 'timeout%' AND subscriber = 'mail')) FROM (
				SELECT subscriber, last_error, next_retry_at FROM events.outbox_owed
				UNION ALL SELECT 'mail', last_error, next_retry_at FROM events.outbox) d WHERE next_retry_at <= now()`, "(27,t)")
		})
	}
}

func TestFailuresByErrorSayWhatTheyLeaveOut(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDelivered(t, "Paid", admin.FailuresAtMost+1)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 1, (400 + id % 20) || ' refused', 'infinity' FROM events.outbox`)
	page := s.shows(t, "subscriber?name=mail", "And 10 other errors", "Only the newest failures")
	list := s.shows(t, linkTo(t, page, "401 refused"), "Only the newest failures")
	s.shows(t, linkTo(t, list, "Discard"), "The newest 250 dead letters")
}

func TestReplay(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDelivered(t, "Paid", 3)
	s.addDelivered(t, "Viewed", 50_001)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, patterns) VALUES ('mail', '{Paid}'), ('crm', '{%}')`)
	ask := func(subscriber, since string, want ...string) string {
		t.Helper()
		form := hidden(s.shows(t, linkTo(t, s.shows(t, "subscriber?name="+subscriber), "Replay…")))
		form.Set("since", since)
		return s.shows(t, "confirm?"+form.Encode(), want...)
	}
	wantAbsent(t, ask("mail", "1h", "Nothing to replay"), "button main")
	wantAbsent(t, ask("crm", "2020-01-01", "too large", "outbox subscriber replay --since 2020-01-01T00:00:00Z crm"), "button main")

	form := hidden(ask("mail", "3h", "Replay 3 events to mail?", "3 aggregates"))
	if code, _ := s.request(t, "POST", "act", form); code != http.StatusBadRequest {
		t.Errorf("without the typed number: status %d", code)
	}
	s.wantRow(t, owedStates, "")
	form.Set("typed", "3")
	s.submit(t, form, "<h1>mail</h1>", "Queued 3 events")
	s.wantRow(t, owedStates, "mail:due mail:due mail:due")
	s.wantRow(t, "SELECT DISTINCT (verb, operator, about) FROM events.outbox_action", "(replay,ana,mail)")
}
