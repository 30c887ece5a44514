//go:build unix

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// serve runs a release until it has no event left to attempt.
func (b *brokenOutbox) serve(group string, r subscriptions) {
	b.t.Helper()
	stop := b.start(group, r)
	b.eventually(func() error {
		for name := range r {
			pending, err := inspect.FindOldest(b.t.Context(), b.db.Pool, inspect.Filter{State: states.Pending, Subscriber: groups.Stored(group, name)}, 1)
			if err != nil || len(pending) > 0 {
				return errors.Join(err, fmt.Errorf("%s has not received %v", name, pending))
			}
		}
		return nil
	})
	stop()
}

func (b *brokenOutbox) publishTypes(types ...string) {
	b.t.Helper()
	b.db.Exec(b.t, "SELECT events.publish(gen_random_uuid()::text, 1, t) FROM unnest($1::text[]) t", types)
}

// answer runs a command on a terminal, and answers its question.
func (b *brokenOutbox) answer(line, question, answer string) {
	b.t.Helper()
	term := startOnTerminal(b.t, b.db, 200, nil, arguments(line)...)
	asked := term.stdout.waitFor(b.t, func(text string) bool { return strings.Contains(text, "[y/N] ") || strings.Contains(text, "now") })
	if !strings.Contains(asked, question) {
		b.t.Fatalf("%s does not ask about %q: %s", line, question, asked)
	}
	// The question must not keep workers from registering.
	eventually(b.t, b.db, 0, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")
	_, err := io.WriteString(term.keyboard, answer+"\n")
	b.must(err)
	if code := term.ends(b.t); code != cli.ExitOK {
		b.t.Fatalf("exit code %d: %s", code, term.stdout)
	}
}

func TestStatusOffersNoRenameAcrossGroups(t *testing.T) {
	t.Parallel()
	b := newEmptyOutbox(t, "")
	b.start("mail", subscriptions{"webhook": {"*"}})()
	b.start("search", subscriptions{"webhook": {"*"}})
	b.publishTypes("Paid")
	b.observe(expectedTexts{all: []string{"Group mail is down", "!rename"}})
}

func TestGroupMergeSaysWhatCountsAsHandled(t *testing.T) {
	t.Parallel()
	for _, names := range [][2]string{{"shop", "store"}, {"", "store"}, {"shop", ""}} {
		t.Run(fmt.Sprintf("%q", names), func(t *testing.T) {
			t.Parallel()
			b := newEmptyOutbox(t, "other")
			before := subscriptions{"mail": {"Paid", "Refused"}, "ledger": {"Paid"}, "audit": {"Audited"}}
			after := subscriptions{"mail": {"Paid", "Refused", "Dropped"}, "ledger": {"Paid"}}
			b.start(names[1], after)()
			b.start(names[0], before.with(after))()
			b.start(names[0], before)()

			// Three events count: a dead letter, one that waits for its type, and a backlog of two
			// subscribers.
			b.publishTypes("Refused", "Dropped", "Audited")
			b.broken.Store(true)
			b.serve(names[0], before)
			b.broken.Store(false)
			b.publishTypes("Paid", "Audited")
			b.serve(names[1], after)
			b.publishTypes("Paid", "Dropped") // Neither group has handled these.

			b.asOperator()
			b.db = b.db.At(b.url)
			line := "group rename " + cmp.Or(names[0], "''") + " " + cmp.Or(names[1], "''")
			registered := query[string](t, b.db, registeredNames)
			b.answer(line, ": 3 events", "n")
			eventually(t, b.db, registered, registeredNames)
			advises(t, b.db, line).fails(t, cli.ExitFailure, ": 3 events", "--yes")
			eventually(t, b.db, registered, registeredNames)
			script := advises(t, b.db, line+" --yes")
			if script.code != cli.ExitOK || !strings.HasPrefix(script.stdout, "the subscribers are now") {
				t.Errorf("with --yes: %+v", script)
			}
		})
	}
}

func TestSubscriberMergeSaysWhatCountsAsHandled(t *testing.T) {
	t.Parallel()
	b := newEmptyOutbox(t, "shop")
	b.start("shop", subscriptions{"ledger": {"Paid"}, "books": {"Paid"}})()
	b.publishTypes("Paid", "Paid")
	b.serve("shop", subscriptions{"ledger": {"Paid"}})
	b.publishTypes("Paid")

	b.answer("subscriber rename shop/ledger shop/books", "2 events", "y")
	eventually(t, b.db, "shop/books", registeredNames)
	b.serve("shop", subscriptions{"books": {"Paid"}})
	if n := len(b.received["books Paid"]); n != 1 {
		t.Errorf("books got %d events", n)
	}

	// A free name needs no question.
	if said := onTerminal(t, b.db, 200, "subscriber", "rename", "shop/books", "shop/ledger"); said != "shop/books is now shop/ledger\n" {
		t.Errorf("it says %q", said)
	}
}
