package roster

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// wantFenced checks from another session whether a worker of shop/ledger can write its outcomes.
func (f *fixture) wantFenced(registration int64, want bool, why string) {
	f.Helper()
	_, err := f.db.Pool.Exec(f.Context(), "SELECT events.outbox_fence('shop/ledger', $1)", registration)
	got := errtext.SQLState(err) == "55X01"
	if !got {
		f.must(err)
	}
	if got != want {
		f.Errorf("fenced = %t, want %t: %s", got, want, why)
	}
}

func TestRegister(t *testing.T) {
	t.Parallel()
	check := func(f *fixture, release string, options ...option) error {
		return f.worker(release, options...).Check(f.Context(), eventsdb.New(f.conn))
	}
	playStories(t, []story{
		{"replicas of one release share a registration", named, func(f *fixture) {
			first := f.deploy("ledger=Paid")
			second := f.deploy("ledger=Paid")
			f.wantNoStatement("HoldRoster", "the roster already matches the program")
			f.wantFenced(first, false, "the first replica keeps working")
			f.wantFenced(second, false, "the second replica has just registered")
		}},
		{"a new release fences the old one before it reads any progress", named, func(f *fixture) {
			old := f.deploy("ledger=Paid")
			f.wire.fails = func(statement string) bool { return statement == "NextOwed" }
			_, err := f.register(f.worker("ledger=Refund"))
			expect.Error(f.T, err, injected)
			f.wantFenced(old, true, "the takeover would miss a late outcome")
			f.wire.fails = nil
			f.wantFenced(f.deploy("ledger=Paid"), false, "the old release has registered again")
		}},
		{"a change of WithReceived is recorded, and fences nobody", named, func(f *fixture) {
			const received = "SELECT concat(received) FROM events.outbox_subscriber"
			old := f.deploy("ledger=Paid")
			f.standBy("ledger=Paid mail=Paid") // A standby's subscriber is no change either.
			f.deploy("ledger=Paid", func(r *Registrar) { r.Received = []map[string]bool{{"Paid": true}} })
			f.wantRows(received, `{"Paid": true}`)
			f.deploy("ledger=Paid")
			f.wantRows(received, "")
			f.wantFenced(old, false, "the subscriptions are the same")
		}},
		{"a timeout makes the next takeover use smaller pages", named, func(f *fixture) {
			f.publish(strings.Repeat("Paid ", pageRows/2))
			worker := f.worker("ledger=Paid")
			expired, cancel := context.WithTimeout(f.Context(), 0)
			defer cancel()
			_, err := worker.Register(expired, f.conn, groupNumbers[named])
			expect.Error(f.T, err, context.DeadlineExceeded.Error())
			f.takeOver(worker)
			f.wantLogs("subscriber_begins_with_backlog at_least:true") // It counts only one page.
		}},
		{"a worker without subscribers needs no registration", unnamed, func(f *fixture) {
			if got := f.deploy(""); got != 0 {
				f.Errorf("registration = %d, want 0", got)
			}
		}},
		{"a group's hook keeps other hooks out until a release removes it", "crm", func(f *fixture) {
			f.deploy("sync=Paid", hooked)
			f.group = named
			expect.Error(f.T, check(f, "ledger=Paid", hooked), "group crm audits events")
			_, err := f.register(f.worker("ledger=Paid", hooked))
			expect.Error(f.T, err, "group crm audits events")
			f.standBy("ledger=Paid", hooked)
			f.wantRows("SELECT subscriber FROM events.outbox_period", "")
			f.deployIn("crm", "sync=Paid")
			f.must(check(f, "ledger=Paid", hooked))
		}},
		{"the unnamed group's hook does so too", unnamed, func(f *fixture) {
			f.deploy("sync=Paid", hooked)
			f.group = named
			expect.Error(f.T, check(f, "ledger=Paid", hooked), "the unnamed group audits events")
			f.deployIn(unnamed, "sync=Paid")
			f.must(check(f, "ledger=Paid", hooked))
		}},
		{"only a move or a rename needs the history of subscriptions", named, func(f *fixture) {
			f.revoke("SELECT ON events.outbox_subscription")
			f.deploy("ledger=Paid")
			f.must(check(f, "ledger=Refund mail=Login"))
			expect.Error(f.T, check(f, "books<ledger=Paid"), "docs/roles.md")
			expect.Error(f.T, check(f, "books=Paid<ledger"), "docs/roles.md")
		}},
		{"an undeclared rename is refused at each step, and changes nothing", named, func(f *fixture) {
			const refusal = `WithFormerName("ledger") or --sink-former-name 'books=ledger'`
			old := f.deploy("ledger=Paid")
			f.publish("Paid")
			renamed := f.worker("books=Paid")
			expect.Error(f.T, check(f, "books=Paid"), refusal)
			expect.Error(f.T, renamed.StandBy(f.Context(), f.conn), refusal)
			_, err := f.register(renamed)
			expect.Error(f.T, err, refusal)
			f.wantFenced(old, false, "the running version is undisturbed")
			f.wantUndelivered("ledger: 1")
			f.wantRows("SELECT subscriber FROM events.outbox_period", "")
		}},
		{"a rollback starts after its subscriber was forgotten, and its group renamed", unnamed, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.deploy("ledger=Paid books=Paid")
			f.deploy("books=Paid")
			f.exec(`DELETE FROM events.outbox_subscriber WHERE name = 'ledger';
				DELETE FROM events.outbox_group WHERE name = 'shop'`)
			q := eventsdb.New(f.conn)
			f.must(q.RenameGroup(f.Context(), eventsdb.RenameGroupParams{Name: unnamed, NewName: named}))
			f.must(RenameRows(f.Context(), q, "books", "shop/books"))
			f.group = named
			f.must(check(f, "ledger=Paid"))
			expect.Error(f.T, check(f, "ledger=Paid,Refund"), "this deploy takes")
			f.group = "crm"
			f.deploy("books=Paid")
			expect.Error(f.T, check(f, "ledger=Paid"), "this deploy takes") // It never ran in this group.
		}},
		{"a group that was forgotten meanwhile registers nothing", named, func(f *fixture) {
			f.exec("DELETE FROM events.outbox_group")
			_, err := f.register(f.worker("ledger=Paid"))
			if !errors.Is(err, ErrGroupGone) {
				f.Errorf("error = %v, want ErrGroupGone", err)
			}
			f.wantUndelivered("")
		}},
		{"an unreadable subscriber stops only its own group", named, func(f *fixture) {
			f.deploy("ledger=Paid")
			f.exec("UPDATE events.outbox_subscriber SET links = '7'")
			expect.Error(f.T, check(f, "ledger=Paid"), `read the subscriber "shop/ledger"`)
			f.deployIn("crm", "sync=Paid")
		}},
		{"checkpoints are forgotten if the sequence was set back", named, func(f *fixture) {
			f.publish("Login Login")
			f.deploy("ledger=Paid")
			f.exec("SELECT setval('events.outbox_id_seq', 1)")
			f.deploy("ledger=Paid")
			f.wantLogs("checkpoints_forgotten")
		}},
		{"the receipts of events that are gone are deleted, and a failure of that is only logged", named, func(f *fixture) {
			f.publish("Login")
			f.exec("INSERT INTO events.outbox_receipt SELECT generate_series(1, 4), 'shop/ledger'")
			f.wire.fails = func(statement string) bool { return statement == "ForgetStaleReceipts" }
			f.deploy("ledger=Paid")
			f.wantLogs("take_over_failed " + injected)
			f.wire.fails = nil
			f.deploy("ledger=Paid", pagesOfTwo)
			f.wantRows("SELECT outbox_id::text FROM events.outbox_receipt", "1")
		}},
		{"a hook warns about the service's own poller", named, func(f *fixture) {
			f.addOwnPoller()
			f.deploy("ledger=Paid")
			f.wantLogs()
			f.deploy("ledger=Paid", hooked)
			f.wantLogs("own_poller_publishes")
		}},
		{"the unnamed group takes no event from the service's own poller", unnamed, func(f *fixture) {
			f.addOwnPoller()
			f.publish("Paid")
			for _, release := range []string{"ledger=Paid", "ledger<own-poller=Paid mail=Paid", "own-poller=Paid"} {
				_, err := f.register(f.worker(release))
				expect.Error(f.T, err, "would take events from your own poller")
			}
			f.wantUndelivered("own-poller: 1")
		}},
		{"a namesake in the unnamed group is reported", named, func(f *fixture) {
			f.deployIn(unnamed, "ledger=Paid")
			f.deploy("ledger=Paid")
			f.wantLogs("group_may_be_renamed subscriber:shop/ledger from:ledger")
		}},
		{"a subscriber without types gets its types from the takeover, not from a standby", unnamed, func(f *fixture) {
			f.exec("INSERT INTO events.outbox_subscriber (name) VALUES ('ledger')")
			f.standBy("ledger=Paid")
			f.publish("Paid Paid Login")
			f.stamp(1)
			f.deploy("ledger=Paid")
			f.wantUndelivered("ledger (backfill): 2")
		}},
	})
}
