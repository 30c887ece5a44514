//go:build unix

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/groups"
)

// serve runs a release until it has no event left to attempt.
func (m *mess) serve(group string, r release) {
	m.t.Helper()
	stop := m.start(group, r)
	m.eventually(func() error {
		for name := range r {
			pending, err := admin.FindOldest(m.t.Context(), m.db.Pool, admin.Filter{State: admin.Pending, Subscriber: groups.Stored(group, name)}, 1)
			if err != nil || len(pending) > 0 {
				return errors.Join(err, fmt.Errorf("%s has not received %v", name, pending))
			}
		}
		return nil
	})
	stop()
}

func (m *mess) publishTypes(types ...string) {
	m.t.Helper()
	m.db.Exec(m.t, "SELECT events.publish(gen_random_uuid()::text, 1, t) FROM unnest($1::text[]) t", types)
}

// answer runs a command on a terminal, and answers its question.
func (m *mess) answer(line, question, answer string) {
	m.t.Helper()
	term := startOnTerminal(m.t, m.db, 200, nil, arguments(line)...)
	asked := term.stdout.waitFor(m.t, func(text string) bool { return strings.Contains(text, "[y/N] ") || strings.Contains(text, "now") })
	if !strings.Contains(asked, question) {
		m.t.Fatalf("%s does not ask about %q: %s", line, question, asked)
	}
	// The question must not keep workers from registering.
	eventually(m.t, m.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")
	_, err := io.WriteString(term.keyboard, answer+"\n")
	m.must(err)
	if code := term.ends(m.t); code != cli.ExitOK {
		m.t.Fatalf("exit code %d: %s", code, term.stdout)
	}
}

func TestStatusOffersNoRenameAcrossGroups(t *testing.T) {
	t.Parallel()
	m := newEmptyMess(t, "")
	m.start("mail", release{"webhook": {"*"}})()
	m.start("search", release{"webhook": {"*"}})
	m.publishTypes("Paid")
	m.observe(expectedTexts{all: []string{"Group mail is down", "!rename"}})
}

func TestStatusAsksAboutARenameOnlyForOneNewSubscriber(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		next release
		want string
	}{
		"renamed, with a new type":    {release{"books": {"Paid", "Refund"}, "mail": {"Paid"}}, "subscriber rename shop/ledger shop/books"},
		"a new wildcard":              {release{"audit": {"*"}, "mail": {"Paid"}}, "!rename"},
		"another one changes types":   {release{"mail": {"Paid", "Signup"}}, "!rename"},
		"two new ones share the type": {release{"audit": {"Paid"}, "books": {"Paid"}, "mail": {"Paid"}}, "!rename"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newEmptyMess(t, "shop")
			m.start("shop", release{"ledger": {"Paid"}, "mail": {"Paid"}})()
			m.start("shop", tt.next)
			advises(t, m.db, "status", "shop/ledger is missing", tt.want)
		})
	}
}

func TestGroupMergeSaysWhatCountsAsHandled(t *testing.T) {
	t.Parallel()
	for _, names := range [][2]string{{"shop", "store"}, {"", "store"}, {"shop", ""}} {
		t.Run(fmt.Sprintf("%q", names), func(t *testing.T) {
			t.Parallel()
			m := newEmptyMess(t, "other")
			before := release{"mail": {"Paid", "Refused"}, "ledger": {"Paid"}, "audit": {"Audited"}}
			after := release{"mail": {"Paid", "Refused", "Dropped"}, "ledger": {"Paid"}}
			m.start(names[1], after)()
			m.start(names[0], before.with(after))()
			m.start(names[0], before)()

			// Three events count: a dead letter, one that waits for its type, and a backlog of two
			// subscribers.
			m.publishTypes("Refused", "Dropped", "Audited")
			m.broken.Store(true)
			m.serve(names[0], before)
			m.broken.Store(false)
			m.publishTypes("Paid", "Audited")
			m.serve(names[1], after)
			m.publishTypes("Paid", "Dropped") // Neither group has handled these.

			m.asOperator()
			m.db = m.db.At(m.url)
			line := "group rename " + cmp.Or(names[0], "''") + " " + cmp.Or(names[1], "''")
			registered := query[string](t, m.db, registeredNames)
			m.answer(line, ": 3 events", "n")
			eventually(t, m.db, registered, registeredNames)
			script := advises(t, m.db, line, ": 3 events")
			if script.code != cli.ExitOK || !strings.HasPrefix(script.stdout, "the subscribers are now") {
				t.Errorf("without a terminal: %+v", script)
			}
		})
	}
}

func TestSubscriberMergeSaysWhatCountsAsHandled(t *testing.T) {
	t.Parallel()
	m := newEmptyMess(t, "shop")
	m.start("shop", release{"ledger": {"Paid"}, "books": {"Paid"}})()
	m.publishTypes("Paid", "Paid")
	m.serve("shop", release{"ledger": {"Paid"}})
	m.publishTypes("Paid")

	m.answer("subscriber rename shop/ledger shop/books", "2 events", "y")
	eventually(t, m.db, "shop/books", registeredNames)
	m.serve("shop", release{"books": {"Paid"}})
	if n := len(m.received["books Paid"]); n != 1 {
		t.Errorf("books got %d events", n)
	}

	// A free name needs no question.
	if said := onTerminal(t, m.db, 200, "subscriber", "rename", "shop/books", "shop/ledger"); said != "shop/books is now shop/ledger\n" {
		t.Errorf("it says %q", said)
	}
}
