package roster

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// failEach repeats an operation until it succeeds. Each call fails the first statement that has not
// failed yet, and must report that. A statement is identified by those that precede it since the
// last BEGIN or COMMIT, because a repetition leaves out the transactions that are committed.
func (f *fixture) failEach(operation func(*fixture) error, afterFailure func(statement string)) {
	f.Helper()
	// Errors of these do not fail a registration: see TestRegister.
	spared := []string{"rollback", "ForgetStaleReceipts"}
	tried := make(map[string]bool)
	for {
		var path, failed string
		f.beginOperation()
		f.wire.fails = func(statement string) bool {
			if statement == "BEGIN" {
				path = ""
			}
			path += " " + statement
			fails := failed == "" && !tried[path] && !slices.Contains(spared, statement)
			if fails {
				tried[path] = true
				failed = path
			}
			if statement == "commit" {
				path = ""
			}
			return fails
		}
		err := operation(f)
		f.wire.fails = nil
		switch {
		case len(tried) == 0:
			f.Fatal("the operation ran no statement, want at least one")
		case failed == "":
			f.must(err)
			return
		case errtext.SQLState(err) != injected:
			f.Fatalf("error = %v, want that of the last of these statements:%s", err, failed)
		}
		afterFailure(failed)
	}
}

// snapshot returns all that decides about deliveries, now and after later releases.
func (f *fixture) snapshot() []string {
	return []string{
		f.query(undelivered),
		f.query(`SELECT (name, types, known_types, former_names, links, claims, registration IS NULL)::text
			FROM events.outbox_subscriber ORDER BY name`),
		f.query("SELECT (subscriber, number, served, awaited, unread)::text FROM events.outbox_period ORDER BY 1"),
		f.query("SELECT name FROM events.outbox_group WHERE stamps"),
	}
}

// An operation that fails at any statement reports it, and its repetition reaches the same state.
func TestFailureAtAnyStatement(t *testing.T) {
	t.Parallel()
	register := func(release string, options ...option) func(*fixture) error {
		return func(f *fixture) error {
			_, err := f.register(f.worker(release, options...))
			return err
		}
	}
	tests := []struct {
		name, group string
		prepare     func(*fixture)
		operation   func(*fixture) error
		atomic      bool // the old release must find all its events after a failure
	}{
		{name: "a first start", group: named, operation: register("ledger=Paid", hooked), prepare: func(f *fixture) {
			f.addOwnPoller()
			f.publish("Paid Paid")
			f.fail("", dead, 1)
			f.standBy("ledger=Paid")
		}},
		{name: "a first start beside the unnamed group", group: named, operation: register("ledger=Paid"), prepare: func(f *fixture) {
			f.deployIn(unnamed, "ledger=Paid")
		}},
		{name: "an added and a dropped type", group: unnamed, operation: register("ledger=Refund"), prepare: func(f *fixture) {
			f.deploy("ledger=Paid")
			f.standBy("ledger=Refund")
			f.publish("Paid Refund")
			f.fail("ledger", retry, 1)
			f.process("ledger", 2)
			f.stamp(2)
		}},
		{name: "the rollback of a move", group: unnamed, operation: register("ledger=Paid"), atomic: true, prepare: func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Paid Paid")
			f.process("ledger", 1)
			f.deploy("books=Paid<ledger")
			f.fail("books", retry, 2)
		}},
		{name: "a rename", group: named, operation: register("books<ledger=Paid"), atomic: true, prepare: func(f *fixture) {
			f.deploy("ledger=Paid")
			f.publish("Paid Paid")
			f.commitReceipt("ledger", 1)
			f.deploy("ledger=Refund")
		}},
		{
			name: "an operator's merge", group: named, atomic: true,
			operation: func(f *fixture) error { return f.rename("ledger", "books") },
			prepare: func(f *fixture) {
				f.deploy("books=Refund ledger=Paid")
				f.standBy("books=Refund ledger=Paid,Refund")
			},
		},
		{
			name: "a standby", group: named,
			operation: func(f *fixture) error { return f.worker("ledger=Refund mail=Login").StandBy(f.Context(), f.conn) },
			prepare:   func(f *fixture) { f.publish("Refund") },
		},
		{
			name: "a check", group: named,
			operation: func(f *fixture) error { return f.worker("books<ledger=Paid").Check(f.Context(), eventsdb.New(f.conn)) },
			prepare:   func(f *fixture) { f.deploy("ledger=Paid") },
		},
	}
	var stories []story
	for _, test := range tests {
		stories = append(stories, story{test.name, test.group, func(f *fixture) {
			test.prepare(f)
			before := f.query(undelivered)
			f.must(test.operation(f))
			after := f.query(undelivered)
			want := f.snapshot()

			f.empty()
			test.prepare(f)
			f.failEach(test.operation, func(statement string) {
				if !test.atomic {
					return
				}
				if got := f.query(undelivered); got != before && got != after {
					f.Fatalf("undelivered events = %q, want %q or %q after a failure of%s", got, before, after, statement)
				}
			})
			if got := f.snapshot(); !slices.Equal(got, want) {
				f.Errorf("state after the failures = %q, want %q as without them", got, want)
			}
		}})
	}
	playStories(t, stories)
}
