//go:build unix

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// mess is an outbox with many problems at once, so that each stands beside unrelated ones:
//
//   - The groups search and stock are down. Each has a subscriber "mail", as the running group has.
//   - "-audit" is missing, and "-old name" is renamed without a declaration.
//   - mail and ledger have each dropped a type, and each waits for an abandoned canary.
//   - mail fails two types, and ledger fails one of them with the same error.
//   - mail has dead letters, and "-report" and "-digest" are paused.
//
// A delivery is written "SUBSCRIBER TYPE", without the name of the running group.
type mess struct {
	*drill
	group  string
	stop   func() // stops the running release
	broken atomic.Bool

	mu       sync.Mutex
	received map[string]map[int64]bool // event ids by delivery
}

// release lists the types of each subscriber.
type release map[string][]string

// refund is a type that needs quoting.
const refund = "-Refund, it's $1"

var (
	firstRelease = release{
		"mail": {"Paid", "Bounced", "Jammed", "Refused", "VoucherIssued"}, "ledger": {"Paid", "Bounced", refund},
		"-report": {"Paid"}, "-digest": {"Paid"}, "-audit": {"Audited"}, "-old name": {"Moved"},
	}
	runningRelease = release{
		"mail": {"Paid", "Bounced", "Jammed", "Refused"}, "ledger": {"Paid", "Bounced"},
		"-report": {"Paid"}, "-digest": {"Paid"}, "-new name": {"Moved"},
	}
	canaryRelease = runningRelease.with(release{"mail": {"Voucher*"}, "ledger": {"VoucherUsed"}})
	// The canary's pattern covers the type that mail has dropped.
	lastRelease = canaryRelease.with(release{"ledger": {refund}, "-audit": {"Audited"}, "-old name": {"Moved"}})
	otherGroup  = release{"mail": {"Paid"}}

	messTypes    = []string{"Paid", "Bounced", "Jammed", "Refused", "VoucherIssued", "VoucherUsed", refund, "Audited", "Moved"}
	messRetries  = []string{"ledger Bounced", "mail Bounced", "mail Jammed"}
	messProblems = map[admin.ProblemKind]int{
		admin.ProblemDown: 2, admin.ProblemMissing: 2, admin.ProblemAwaited: 4, admin.ProblemFailing: 3,
		admin.ProblemPaused: 2, admin.ProblemDead: 1,
	}
)

const eventsPerType = 2

func (r release) with(other release) release {
	both := maps.Clone(r)
	for name, types := range other {
		both[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r[name], types))))
	}
	return both
}

func newEmptyMess(t *testing.T, group string) *mess {
	t.Helper()
	return &mess{drill: newDrill(t, pgtest.Database(t)), group: group, received: make(map[string]map[int64]bool)}
}

func newMess(t *testing.T, group string, hasOwnPoller bool) *mess {
	t.Helper()
	m := newEmptyMess(t, group)
	if hasOwnPoller {
		m.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ($1)", admin.OwnPoller)
	}
	m.broken.Store(true)
	m.start("search", otherGroup)()
	m.start("stock", otherGroup)()
	m.start(group, firstRelease)()
	m.stop = m.start(group, runningRelease)
	m.start(group, canaryRelease)()
	for _, name := range []string{"-report", "-digest"} {
		outboxOn(t, m.db, "pause", "--", groups.Stored(group, name)).succeeds(t)
	}
	m.stop() // The next worker knows of the pauses from its start.
	m.stop = m.start(group, runningRelease)
	m.db.Exec(t, `SELECT events.publish(t, i, t) FROM unnest($1::text[]) t, generate_series(1, $2) i`, messTypes, eventsPerType)

	eventually(t, m.db, (len(messRetries)+1)*eventsPerType, "SELECT count(*) FROM events.outbox_owed WHERE subscriber <> '' AND retry_count > 0")
	m.eventually(func() error {
		kinds := make(map[admin.ProblemKind]int)
		for _, p := range m.status() {
			kinds[p.Kind]++
		}
		if !maps.Equal(kinds, messProblems) {
			return fmt.Errorf("the problems are\n%s", strings.Join(m.problems(), "\n"))
		}
		return nil
	})
	return m
}

// start runs a release, and waits until it is ready.
func (m *mess) start(group string, r release) (stop func()) {
	m.t.Helper()
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: m.db.URL, Group: group, Retry: outbox.Ladder(time.Hour), Log: zerolog.Nop()})
	m.must(err)
	for name, types := range r {
		for _, eventType := range types {
			m.must(worker.Subscribe(eventType, name, m.handler(groups.Local(m.group, groups.Stored(group, name)))))
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := worker.Run(ctx)
		if err != nil {
			m.t.Error(err)
		}
	}()
	stop = func() {
		cancel()
		<-ended
	}
	m.t.Cleanup(stop)
	select {
	case <-worker.Ready():
	case <-ended:
		m.t.FailNow()
	}
	return stop
}

func (m *mess) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *mess) handler(subscriber string) outbox.HandlerFunc {
	return func(_ context.Context, e *outbox.Event) error {
		delivery := subscriber + " " + e.Type
		switch broken := m.broken.Load(); {
		case broken && slices.Contains(messRetries, delivery):
			return errors.New("-it's " + e.Type)
		case broken && e.Type == "Refused":
			return outbox.Undeliverable(errors.New("-it's Bounced"))
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.received[delivery] == nil {
			m.received[delivery] = make(map[int64]bool)
		}
		m.received[delivery][e.ID] = true
		return nil
	}
}

func (m *mess) status() []status.ProblemJSON {
	m.t.Helper()
	var v toolOutputs
	m.must(json.Unmarshal([]byte(outboxOn(m.t, m.db, "status", "-o", "json").stdout), &v.report))
	return v.report.Problems
}

// problem describes p without the parts that change with time. Dead letters are not counted,
// because an event becomes one when its last subscriber is forgotten.
func problem(p status.ProblemJSON) string {
	if p.Kind == admin.ProblemDead {
		return string(p.Kind)
	}
	return fmt.Sprintf("%s: %s (%d) %v", p.Kind, p.Title, p.Holds, p.Remedies)
}

func (m *mess) problems() (list []string) {
	for _, p := range m.status() {
		list = append(list, problem(p))
	}
	slices.Sort(list)
	return list
}

// advice waits until the row's command is suggested, and returns it with its [problem].
func (m *mess) advice(row adviceRow) (solved, command string) {
	m.t.Helper()
	m.eventually(func() error {
		var commands []string
		solved, commands = m.suggested(row)
		i := slices.IndexFunc(commands, func(c string) bool { return strings.Contains(c, row.command) })
		if i < 0 {
			return fmt.Errorf("%q is not among %q", row.command, commands)
		}
		command = commands[i]
		return nil
	})
	return solved, command
}

var confirmLink = regexp.MustCompile(`confirm\?[^"]*`)

// suggested returns the row's problem, with its commands and its buttons in the console.
func (m *mess) suggested(row adviceRow) (found string, commands []string) {
	m.t.Helper()
	if row.kind == "" {
		var e doctor.Examination
		m.must(json.Unmarshal([]byte(outboxOn(m.t, m.db, "doctor", "-o", "json").stdout), &e))
		for _, f := range e.Findings {
			commands = append(commands, f.Do)
		}
		return "", commands
	}

	problems := m.status()
	i := slices.IndexFunc(problems, func(p status.ProblemJSON) bool {
		return p.Kind == row.kind && strings.Contains(p.Title+p.Text+p.Do, row.about) &&
			(row.subscriber == "" || p.Subscriber == groups.Stored(m.group, row.subscriber))
	})
	if i < 0 {
		return "", nil
	}
	for _, remedy := range problems[i].Remedies {
		commands = append(commands, remedy.Command)
	}
	articles := strings.Split(m.console(http.MethodGet, "/", nil).Body.String(), `<article class="problem`)[1:]
	if len(articles) == len(problems) {
		for _, link := range confirmLink.FindAllString(articles[i], -1) {
			commands = append(commands, html.UnescapeString(link))
		}
	}
	return problem(problems[i]), commands
}

func (m *mess) console(method, path string, form url.Values) *httptest.ResponseRecorder {
	m.t.Helper()
	c, err := console.New(console.Config{DB: m.db.Pool, Actions: true})
	m.must(err)
	request := httptest.NewRequestWithContext(m.t.Context(), method, path, strings.NewReader(form.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	c.ServeHTTP(response, request)
	return response
}

var (
	countToType = regexp.MustCompile(`Type <strong>(\d+)`)
	hiddenField = regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`)
)

// press follows a button of the console, and confirms.
func (m *mess) press(link string) {
	m.t.Helper()
	form := url.Values{}
	page := m.console(http.MethodGet, "/"+link, nil).Body.String()
	if count := countToType.FindStringSubmatch(page); count != nil {
		form.Set("typed", count[1])
	}
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	response := m.console(http.MethodPost, "/act", form)
	if response.Code != http.StatusSeeOther {
		m.t.Fatalf("%s: %d %s", link, response.Code, response.Body)
	}
}

// followStopped follows a command while the workers are stopped.
func (m *mess) followStopped(command string) {
	m.t.Helper()
	m.stop()
	m.follow(command)
	m.stop = m.start(m.group, runningRelease)
}

func (m *mess) wantProblems(want []string) {
	m.t.Helper()
	m.eventually(func() error {
		got := m.problems()
		if !slices.Equal(got, want) {
			return fmt.Errorf("the problems are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
}

// wantRetriesPostponed fails if a failure was retried ahead of its time, apart from those in own.
func (m *mess) wantRetriesPostponed(own []string) {
	m.t.Helper()
	for _, delivery := range append([]string{"mail Refused"}, messRetries...) {
		subscriber, eventType, _ := strings.Cut(delivery, " ")
		postponed := query[int](m.t, m.db, `SELECT count(*) FROM events.outbox_owed w JOIN events.outbox e ON e.id = w.outbox_id
			WHERE w.subscriber = $1 AND e.event_type = $2 AND w.next_retry_at > now()`, groups.Stored(m.group, subscriber), eventType)
		if postponed != eventsPerType && !slices.Contains(own, delivery) {
			m.t.Errorf("%s: %d failures are left", delivery, postponed)
		}
	}
}

// mend ends all problems without giving an event up.
func (m *mess) mend() {
	m.t.Helper()
	m.stop()
	m.start(m.group, lastRelease)
	m.start("search", otherGroup)
	m.start("stock", otherGroup)
	for _, name := range []string{"-report", "-digest"} {
		outboxOn(m.t, m.db, "resume", "--", groups.Stored(m.group, name)).succeeds(m.t)
	}
	outboxOn(m.t, m.db, "events", "retry", "--state", "retrying", "--all", "--yes").succeeds(m.t)
	outboxOn(m.t, m.db, "dead", "retry", "--type", "Refused", "--yes").succeeds(m.t)
}

// wantDelivered waits until every subscriber has all its events, apart from the deliveries in own.
func (m *mess) wantDelivered(own []string) {
	m.t.Helper()
	want := []string{"search/mail Paid", "stock/mail Paid", "mail VoucherUsed", "ledger VoucherUsed"}
	for name, types := range firstRelease.with(runningRelease) {
		for _, eventType := range types {
			want = append(want, name+" "+eventType)
		}
	}
	pgtest.Eventually(m.t, func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		var errs []error
		for _, delivery := range want {
			if n := len(m.received[delivery]); n != eventsPerType && !slices.Contains(own, delivery) {
				errs = append(errs, fmt.Errorf("%s: %d of %d events have arrived", delivery, n, eventsPerType))
			}
		}
		return errors.Join(errs...)
	})
}
