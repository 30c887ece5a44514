package console_test

import (
	"context"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// rowLinks returns the first parameter of each row's link: an event's id, or a key.
func rowLinks(page string) []string {
	var found []string
	for _, m := range regexp.MustCompile(`class="name"><a [^>]*?href="\w+\?\w+=([^"]*)"`).FindAllStringSubmatch(page, -1) {
		found = append(found, m[1])
	}
	return found
}

// addDelivered adds events that occurred two hours ago, each of its own aggregate.
func (s *site) addDelivered(t *testing.T, eventType string, count int) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
		SELECT 'order', gen_random_uuid(), $1, '{}', now() - '2h'::interval, now() FROM generate_series(1, $2::int)`, eventType, count)
}

// addThreeSubscribers adds mail, the paused sms, and search/index, which lags by three events.
func (s *site) addThreeSubscribers(t *testing.T) {
	t.Helper()
	s.addDelivered(t, "Paid", 3)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', NULL), ('sms', now());
		INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since, types) VALUES ('search/index', 'search', '-infinity', '{Pa*}');
		INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('Paid', '{order}', '{}', '{}', '{search/index}')`)
}

func TestSubscriberPage(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addThreeSubscribers(t)

	link := linkTo(t, s.shows(t, ""), ">search/index")
	if other := linkTo(t, s.shows(t, "catalogue"), ">search/index"); other != link {
		t.Errorf("the overview leads to %s, the catalogue to %s", link, other)
	}
	down := problemOf(status.ProblemDown)
	paused := problemOf(status.ProblemPaused)
	wantOnlyDown := func(page string, isSearch bool) {
		t.Helper()
		if strings.Count(page, "data-kind=") != 1 || strings.Contains(element(t, page, down), "outbox group forget search") != isSearch {
			t.Errorf("want only the problem of the subscriber's own group: %s", page)
		}
	}
	page := s.shows(t, link, "<h1>search/index</h1>", warning, ">Pa*<", ">Paid</a>")
	wantOnlyDown(page, true)
	wantIn(t, element(t, page, `class="backlog grid"`), "state=unpublished", "<strong>3<")
	wantIn(t, page, "order=oldest", "<strong>2 h<")

	page = s.shows(t, "subscriber?name=mail")
	wantOnlyDown(page, false)
	page = s.submit(t, hidden(s.shows(t, linkTo(t, page, "do=pause"))), "<h1>mail</h1>", paused)
	page = s.submit(t, hidden(s.shows(t, linkTo(t, page, "do=resume"))), "<h1>mail</h1>")
	wantAbsent(t, page, paused)
}

// runWorker runs a worker of the group shop, with the subscriber mail.
func (s *site) runWorker(t *testing.T) {
	t.Helper()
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
}

func TestSubscriberPageNamesItsReplicas(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.runWorker(t)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, since, missing_since) VALUES ('shop/sms', 'shop', now(), now())`)

	wantNumbers(t, s.shows(t, "subscriber?name=shop/mail", "shop: mail"), `class="table replicas"`, "64")
	wantAbsent(t, s.shows(t, "subscriber?name=shop/sms", problemOf(status.ProblemMissing)), `class="table replicas"`)
}

// One error text is a substring of another, and both occur in two states.
func TestFailuresByErrorLeadToExactlyTheirEvents(t *testing.T) {
	t.Parallel()
	const (
		lastError = `CASE WHEN id % 10 = 0 THEN 'read ' ELSE '' END || 'timeout after ' || id || ' s'`
		nextRetry = `CASE WHEN id > 30 THEN 'infinity' ELSE now() + '1h' END`
	)
	for name, setup := range map[string]string{
		"row reader": `UPDATE events.outbox SET retry_count = 1, last_error = ` + lastError + `, next_retry_at = ` + nextRetry,
		"one of two": `UPDATE events.outbox_subscriber SET since = now();
			INSERT INTO events.outbox_subscriber (name, since) VALUES ('crm', now());
			INSERT INTO events.outbox_mark SELECT name, 0, ~0::bit(1024) FROM events.outbox_subscriber;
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
			list := s.shows(t, linkTo(t, page, "timeout after 29 s"), ">order/29<")
			wantNumbers(t, list, heading, "27")
			if rest := rowLinks(s.shows(t, linkTo(t, list, nextPage))); !slices.Equal(rest, []string{"2", "1"}) {
				t.Errorf("the second page has %v", rest)
			}

			question := s.shows(t, linkTo(t, list, "do=retry"))
			wantIn(t, question, heading, "27", "mail")
			s.submit(t, hidden(question), `<progress value="0" max="27"`)
			s.wantRow(t, `SELECT (count(*), bool_and(last_error LIKE 'timeout%' AND subscriber = 'mail')) FROM (
				SELECT subscriber, last_error, next_retry_at FROM events.outbox_owed
				UNION ALL SELECT 'mail', last_error, next_retry_at FROM events.outbox
				WHERE NOT EXISTS (SELECT FROM events.outbox_owed)) d WHERE next_retry_at <= now()`, "(27,t)")
		})
	}
}

// addTooManyFailures adds more dead letters than the console groups, with 20 different errors.
func (s *site) addTooManyFailures(t *testing.T) {
	t.Helper()
	s.addDelivered(t, "Paid", status.FailuresAtMost+1)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name) VALUES ('mail');
		INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 1, (400 + id % 20) || ' refused', 'infinity' FROM events.outbox`)
}

func TestFailuresByErrorSayWhatTheyLeaveOut(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTooManyFailures(t)
	limit := words.Count(status.FailuresAtMost)
	page := s.shows(t, "subscriber?name=mail")
	wantNumbers(t, page, `<li class="more"`, "10", limit)
	list := s.shows(t, linkTo(t, page, "401 refused"))
	wantNumbers(t, list, pager, limit)
	wantNumbers(t, s.shows(t, linkTo(t, list, "do=discard")), lead, "250")
}

// addReplayable adds three events for mail, and more for crm than the console replays.
func (s *site) addReplayable(t *testing.T) {
	t.Helper()
	s.addDelivered(t, "Paid", 3)
	s.addDelivered(t, "Viewed", 50_001)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, patterns) VALUES ('mail', '{Paid}'), ('crm', '{%}')`)
}

func TestReplay(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addReplayable(t)
	ask := func(subscriber, since string, want ...string) string {
		t.Helper()
		form := hidden(s.shows(t, linkTo(t, s.shows(t, "subscriber?name="+subscriber), "replay?")))
		form.Set("since", since)
		return s.shows(t, "confirm?"+form.Encode(), want...)
	}
	wantAbsent(t, ask("mail", "1h", confirmation), submitButton)
	wantAbsent(t, ask("crm", "2020-01-01", "outbox subscriber replay --since 2020-01-01T00:00:00Z crm"), submitButton)

	question := ask("mail", "3h")
	wantIn(t, question, heading, "3", "mail")
	form := hidden(question)
	if code, _ := s.request(t, "POST", "act", form); code != http.StatusBadRequest {
		t.Errorf("without the typed number: status %d", code)
	}
	s.wantRow(t, owedStates, "")
	form.Set("typed", "3")
	wantNumbers(t, s.submit(t, form, "<h1>mail</h1>"), notice, "3")
	s.wantRow(t, owedStates, "mail:due mail:due mail:due")
	s.wantRow(t, "SELECT DISTINCT (verb, operator, about) FROM events.outbox_action", "(replay,ana,mail)")
}
