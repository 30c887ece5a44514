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
	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	statuscmd "github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/status"
)

// brokenOutbox is an outbox with many problems at once, so that each stands beside unrelated ones:
//
//   - The groups search and stock are down. Each has a subscriber "mail", as the running group has.
//   - "-audit" and "-old name" are missing.
//   - mail and ledger have each dropped a type, and each waits for an abandoned canary.
//   - mail fails two types, and ledger fails one of them with the same error.
//   - mail has dead letters, and "-report" and "-digest" are paused.
//
// A delivery is written "SUBSCRIBER TYPE", without the name of the running group.
type brokenOutbox struct {
	*drill
	group  string
	stop   func() // stops the running release
	broken atomic.Bool

	mu       sync.Mutex
	received map[string]map[int64]bool // event ids by delivery
}

// subscriptions lists the types of each subscriber.
type subscriptions map[string][]string

// refund is a type that needs quoting.
const refund = "-Refund, it's $1"

var (
	firstRelease = subscriptions{
		"mail": {"Paid", "Bounced", "Jammed", "Refused", "VoucherIssued"}, "ledger": {"Paid", "Bounced", refund},
		"-report": {"Paid"}, "-digest": {"Paid"}, "-audit": {"Audited"}, "-old name": {"Moved"},
	}
	runningRelease = subscriptions{
		"mail": {"Paid", "Bounced", "Jammed", "Refused"}, "ledger": {"Paid", "Bounced"},
		"-report": {"Paid"}, "-digest": {"Paid"},
	}
	canaryRelease = runningRelease.with(subscriptions{"mail": {"Voucher*"}, "ledger": {"VoucherUsed"}})
	// The canary's pattern covers the type that mail has dropped.
	lastRelease = canaryRelease.with(subscriptions{"ledger": {refund}, "-audit": {"Audited"}, "-old name": {"Moved"}})
	otherGroup  = subscriptions{"mail": {"Paid"}}

	publishedTypes    = []string{"Paid", "Bounced", "Jammed", "Refused", "VoucherIssued", "VoucherUsed", refund, "Audited", "Moved"}
	failingDeliveries = []string{"ledger Bounced", "mail Bounced", "mail Jammed"}
	initialProblems   = map[status.ProblemKind]int{
		status.ProblemDown: 2, status.ProblemMissing: 2, status.ProblemAwaited: 4, status.ProblemFailing: 3,
		status.ProblemPaused: 2, status.ProblemDead: 1,
	}
)

const eventsPerType = 2

func (r subscriptions) with(other subscriptions) subscriptions {
	both := maps.Clone(r)
	for name, types := range other {
		both[name] = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r[name], types))))
	}
	return both
}

func newEmptyOutbox(t *testing.T, group string) *brokenOutbox {
	t.Helper()
	return &brokenOutbox{drill: newDrill(t, pgtest.Database(t)), group: group, received: make(map[string]map[int64]bool)}
}

func newBrokenOutbox(t *testing.T, group string, hasOwnPoller bool) *brokenOutbox {
	t.Helper()
	b := newEmptyOutbox(t, group)
	if hasOwnPoller {
		b.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ($1)", groups.OwnPoller)
	}
	b.broken.Store(true)
	b.start("search", otherGroup)()
	b.start("stock", otherGroup)()
	b.start(group, firstRelease)()
	b.stop = b.start(group, runningRelease)
	b.start(group, canaryRelease)()
	for _, name := range []string{"-report", "-digest"} {
		outboxOn(t, b.db, "pause", "--", groups.Stored(group, name)).succeeds(t)
	}
	b.stop() // The next worker knows of the pauses from its start.
	b.stop = b.start(group, runningRelease)
	b.db.Exec(t, `SELECT events.publish(t, i, t) FROM unnest($1::text[]) t, generate_series(1, $2) i`, publishedTypes, eventsPerType)

	eventually(t, b.db, (len(failingDeliveries)+1)*eventsPerType, "SELECT count(*) FROM events.outbox_owed WHERE subscriber <> '' AND retry_count > 0")
	b.eventually(func() error {
		kinds := make(map[status.ProblemKind]int)
		for _, p := range b.status() {
			kinds[p.Kind]++
		}
		if !maps.Equal(kinds, initialProblems) {
			return fmt.Errorf("the problems are\n%s", strings.Join(b.problems(), "\n"))
		}
		return nil
	})
	return b
}

// start runs a release, and waits until it is ready.
func (b *brokenOutbox) start(group string, r subscriptions) (stop func()) {
	b.t.Helper()
	worker, err := outbox.NewWorker(outbox.Config{DatabaseURL: b.db.URL, Group: group, Retry: outbox.Ladder(time.Hour), Log: zerolog.Nop()})
	b.must(err)
	for name, types := range r {
		for _, eventType := range types {
			b.must(worker.Subscribe(eventType, name, b.handler(groups.Local(b.group, groups.Stored(group, name)))))
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := worker.Run(ctx)
		if err != nil {
			b.t.Error(err)
		}
	}()
	stop = func() {
		cancel()
		<-ended
	}
	b.t.Cleanup(stop)
	select {
	case <-worker.Ready():
	case <-ended:
		b.t.FailNow()
	}
	return stop
}

func (b *brokenOutbox) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *brokenOutbox) handler(subscriber string) outbox.HandlerFunc {
	return func(_ context.Context, e *outbox.Event) error {
		delivery := subscriber + " " + e.Type
		switch broken := b.broken.Load(); {
		case broken && slices.Contains(failingDeliveries, delivery):
			return errors.New("-it's " + e.Type)
		case broken && e.Type == "Refused":
			return outbox.Undeliverable(errors.New("-it's Bounced"))
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.received[delivery] == nil {
			b.received[delivery] = make(map[int64]bool)
		}
		b.received[delivery][e.ID] = true
		return nil
	}
}

func (b *brokenOutbox) status() []statuscmd.ProblemJSON {
	b.t.Helper()
	var v toolOutputs
	b.must(json.Unmarshal([]byte(outboxOn(b.t, b.db, "status", "-o", "json").stdout), &v.report))
	return v.report.Problems
}

// problem describes p without the parts that change with time. Dead letters are not counted,
// because an event becomes one when its last subscriber is forgotten.
func problem(p statuscmd.ProblemJSON) string {
	if p.Kind == status.ProblemDead {
		return string(p.Kind)
	}
	return fmt.Sprintf("%s: %s (%d) %v", p.Kind, p.Title, p.Holds, p.Remedies)
}

func (b *brokenOutbox) problems() (list []string) {
	for _, p := range b.status() {
		list = append(list, problem(p))
	}
	slices.Sort(list)
	return list
}

// advice waits until the row's command is suggested, and returns it with its [problem].
func (b *brokenOutbox) advice(row adviceRow) (solved, command string) {
	b.t.Helper()
	b.eventually(func() error {
		var commands []string
		solved, commands = b.suggested(row)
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
func (b *brokenOutbox) suggested(row adviceRow) (found string, commands []string) {
	b.t.Helper()
	if row.kind == "" {
		var e doctor.Examination
		b.must(json.Unmarshal([]byte(outboxOn(b.t, b.db, "doctor", "-o", "json").stdout), &e))
		for _, f := range e.Findings {
			commands = append(commands, f.Do)
		}
		return "", commands
	}

	problems := b.status()
	i := slices.IndexFunc(problems, func(p statuscmd.ProblemJSON) bool {
		return p.Kind == row.kind && strings.Contains(p.Title+p.Text+p.Do, row.about) &&
			(row.subscriber == "" || p.Subscriber == groups.Stored(b.group, row.subscriber))
	})
	if i < 0 {
		return "", nil
	}
	for _, remedy := range problems[i].Remedies {
		commands = append(commands, remedy.Command)
	}
	articles := strings.Split(b.console(http.MethodGet, "/", nil).Body.String(), `<article class="problem`)[1:]
	if len(articles) == len(problems) {
		for _, link := range confirmLink.FindAllString(articles[i], -1) {
			commands = append(commands, html.UnescapeString(link))
		}
	}
	return problem(problems[i]), commands
}

func (b *brokenOutbox) console(method, path string, form url.Values) *httptest.ResponseRecorder {
	b.t.Helper()
	c, err := console.New(console.Config{DB: b.db.Pool, CallersAuthenticated: true, Actions: true})
	b.must(err)
	request := httptest.NewRequestWithContext(b.t.Context(), method, path, strings.NewReader(form.Encode()))
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	c.ServeHTTP(response, request)
	return response
}

var (
	countToType = regexp.MustCompile(`name="typed" required pattern="(\d+)"`)
	hiddenField = regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`)
)

// press follows a button of the console, and confirms.
func (b *brokenOutbox) press(link string) {
	b.t.Helper()
	form := url.Values{}
	page := b.console(http.MethodGet, "/"+link, nil).Body.String()
	if count := countToType.FindStringSubmatch(page); count != nil {
		form.Set("typed", count[1])
	}
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	response := b.console(http.MethodPost, "/act", form)
	if response.Code != http.StatusSeeOther {
		b.t.Fatalf("%s: %d %s", link, response.Code, response.Body)
	}
}

func (b *brokenOutbox) wantProblems(want []string) {
	b.t.Helper()
	b.eventually(func() error {
		got := b.problems()
		if !slices.Equal(got, want) {
			return fmt.Errorf("the problems are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
}

// wantRetriesPostponed fails if a failure was retried ahead of its time, apart from those in own.
func (b *brokenOutbox) wantRetriesPostponed(own []string) {
	b.t.Helper()
	for _, delivery := range append([]string{"mail Refused"}, failingDeliveries...) {
		subscriber, eventType, _ := strings.Cut(delivery, " ")
		postponed := query[int](b.t, b.db, `SELECT count(*) FROM events.outbox_owed w JOIN events.outbox e ON e.id = w.outbox_id
			WHERE w.subscriber = $1 AND e.event_type = $2 AND w.next_retry_at > now()`, groups.Stored(b.group, subscriber), eventType)
		if postponed != eventsPerType && !slices.Contains(own, delivery) {
			b.t.Errorf("%s: %d failures are left", delivery, postponed)
		}
	}
}

// mend ends all problems without giving an event up.
func (b *brokenOutbox) mend() {
	b.t.Helper()
	b.stop()
	b.start(b.group, lastRelease)
	b.start("search", otherGroup)
	b.start("stock", otherGroup)
	for _, name := range []string{"-report", "-digest"} {
		outboxOn(b.t, b.db, "resume", "--", groups.Stored(b.group, name)).succeeds(b.t)
	}
	outboxOn(b.t, b.db, "events", "retry", "--state", "retrying", "--all", "--yes").succeeds(b.t)
	outboxOn(b.t, b.db, "dead", "retry", "--type", "Refused", "--yes").succeeds(b.t)
}

// wantDelivered waits until every subscriber has all its events, apart from the deliveries in own.
func (b *brokenOutbox) wantDelivered(own []string) {
	b.t.Helper()
	want := []string{"search/mail Paid", "stock/mail Paid", "mail VoucherUsed", "ledger VoucherUsed"}
	for name, types := range firstRelease.with(runningRelease) {
		for _, eventType := range types {
			want = append(want, name+" "+eventType)
		}
	}
	pgtest.Eventually(b.t, func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		var errs []error
		for _, delivery := range want {
			if n := len(b.received[delivery]); n != eventsPerType && !slices.Contains(own, delivery) {
				errs = append(errs, fmt.Errorf("%s: %d of %d events have arrived", delivery, n, eventsPerType))
			}
		}
		return errors.Join(errs...)
	})
}
