package roster

import (
	"slices"
	"testing"
)

// These queries list failures as "id [subscriber] count error time".
const (
	failureColumns = "retry_count, last_error, CASE WHEN next_retry_at <= now() THEN 'due' ELSE next_retry_at::date::text END"
	owedRows       = "SELECT concat_ws(' ', outbox_id, subscriber, " + failureColumns + ") FROM events.outbox_owed ORDER BY 1"
	mirrorRows     = "SELECT concat_ws(' ', id, " + failureColumns + ") FROM events.outbox WHERE next_retry_at IS NOT NULL ORDER BY id"
)

const (
	rowReaders   = "SELECT name FROM events.outbox_subscriber WHERE since = 'infinity' ORDER BY name"
	hookedGroups = "SELECT quote_literal(name) FROM events.outbox_group WHERE stamps"
)

// failInRows leaves what a worker of schema 28 leaves: a published event, a retry, a dead letter
// and a pending event. Without a release, that worker has registered no subscriber.
func (f *fixture) failInRows(release string) {
	f.deploy(release)
	f.readRows()
	f.publish("Paid Paid Paid Paid")
	f.stamp(1)
	f.failRow(retry, 2)
	f.failRow(dead, 3)
}

// adoptDeadLetters leaves dead letters from the time of the service's own poller.
func (f *fixture) adoptDeadLetters() {
	f.publish("Paid Login")
	f.failRow(dead, 1)
	f.failRow(dead, 2)
	f.exec("UPDATE events.outbox_meta SET adopted_up_to = 2")
}

// advanceRowReaders moves their checkpoints past the published events and the dead letters, as a
// worker of schema 28 does. Without a checkpoint, the conversion is followed by a backfill.
func (f *fixture) advanceRowReaders() {
	f.exec(`SELECT events.outbox_advance(name, -9223372036854775806, 100, false, 100)
		FROM events.outbox_subscriber WHERE since = 'infinity' AND types IS NOT NULL AND missing_since IS NULL`)
}

func TestConvert(t *testing.T) {
	t.Parallel()
	const (
		owedToLedger  = "2 ledger 2 error-2 3000-01-01; 3 ledger 13 error-3 infinity"
		mirror        = "2 2 error-2 3000-01-01; 3 13 error-3 infinity"
		adopted       = "1 own-poller 11 error-1 infinity; 2 own-poller 12 error-2 infinity"
		adoptedMirror = "1 11 error-1 infinity; 2 12 error-2 infinity"
	)
	oneReader := func(f *fixture) { f.failInRows("ledger=Paid") }
	adoptedByReader := func(f *fixture) {
		f.deploy("ledger=Paid")
		f.readRows()
		f.adoptDeadLetters()
	}
	tests := []struct {
		name                      string
		prepare                   func(*fixture)
		releases                  []string
		undelivered, owed, mirror string
	}{
		{
			name: "a row reader's failures keep their counts, errors and times", prepare: oneReader,
			releases:    []string{"ledger=Paid"},
			undelivered: "ledger: 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "a subscriber that joins gets neither the attempts nor the dead letters", prepare: oneReader,
			releases:    []string{"ledger=Paid mail=Paid"},
			undelivered: "ledger: 2=retry 3=dead 4; mail: 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "a row reader that the release omits keeps its failures", prepare: oneReader,
			releases:    []string{"books=Paid<!ledger"},
			undelivered: "books: 4; ledger (missing): 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "the failures follow a rename", prepare: func(f *fixture) { f.failInRows("books=Paid") },
			releases:    []string{"ledger<books=Paid"},
			undelivered: "ledger: 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "the failures follow a move", prepare: func(f *fixture) { f.failInRows("books=Paid,Refund") },
			releases:    []string{"books=Refund ledger=Paid<books"},
			undelivered: "books:; ledger: 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "the failures of a dropped type return with it", prepare: oneReader,
			releases:    []string{"ledger=Refund", "ledger=Paid"},
			undelivered: "ledger: 2=due 3=dead 4=due",
			owed:        "2 ledger 2 error-2 due; 3 ledger 13 error-3 infinity; 4 ledger 0 due",
			mirror:      "2 2 error-2 due; 3 13 error-3 infinity",
		},
		{
			name: "each row reader gets the failures that it wants and has not marked",
			prepare: func(f *fixture) {
				f.failInRows("ledger=Paid mail=Paid search=Login")
				f.process("mail", 3)
				f.fail("mail", retry, 4)
			},
			releases:    []string{"ledger=Paid mail=Paid search=Login"},
			undelivered: "ledger: 2=retry 3=dead 4; mail: 2=retry 4=retry; search:",
			owed:        "2 ledger 2 error-2 3000-01-01; 2 mail 2 error-2 3000-01-01; 3 ledger 13 error-3 infinity; 4 mail 3 refused 3000-01-01",
			mirror:      mirror + "; 4 3 refused 3000-01-01",
		},
		{
			name: "a missing row reader has yet to get the events that another has failed",
			prepare: func(f *fixture) {
				f.exec("INSERT INTO events.outbox_subscriber (name, types, patterns, missing_since) VALUES ('gone', '{Paid}', '{Paid}', now())")
				f.exec("INSERT INTO events.outbox_subscriber (name, types, patterns) VALUES ('ledger', '{Paid}', '{Paid}')")
				f.publish("Paid Paid Paid Paid")
				f.stamp(1)
				f.failRow(retry, 2)
				f.failRow(dead, 3)
			},
			releases:    []string{"ledger=Paid"},
			undelivered: "gone (missing): 2 3 4; ledger: 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "the first subscriber to register inherits the failures", prepare: func(f *fixture) { f.failInRows("") },
			releases:    []string{"ledger=Paid"},
			undelivered: "ledger (backfill): 2=retry 3=dead 4", owed: owedToLedger, mirror: mirror,
		},
		{
			name: "an event that had no subscriber goes to the first one of its type",
			prepare: func(f *fixture) {
				f.deploy("ledger=Paid")
				f.readRows()
				f.publish("Login")
				f.failRow(dead, 1)
				f.exec("UPDATE events.outbox SET last_error = 'no subscriber for event Login'")
			},
			releases:    []string{"ledger=Paid", "ledger=Paid mail=Login"},
			undelivered: "ledger:; mail: 1=due", owed: "1 mail 0 due",
		},
		{
			name: "adopted dead letters stay dead, with or without a subscriber", prepare: adoptedByReader,
			releases:    []string{"ledger=Paid"},
			undelivered: "ledger:", owed: adopted, mirror: adoptedMirror,
		},
		{
			name: "they stay dead when later releases take their types", prepare: adoptedByReader,
			releases:    []string{"ledger=Paid", "ledger=Paid mail=Paid,Login", "ledger=Paid,Login mail=Paid,Login"},
			undelivered: "ledger:; mail:", owed: adopted, mirror: adoptedMirror,
		},
		{
			name: "they stay dead if no subscriber was registered", prepare: (*fixture).adoptDeadLetters,
			releases:    []string{"ledger=Paid", "ledger=Paid mail=Login"},
			undelivered: "ledger (backfill):; mail:", owed: adopted, mirror: adoptedMirror,
		},
		{
			name: "they stay dead when the service's own poller is retired",
			prepare: func(f *fixture) {
				f.addOwnPoller()
				f.adoptDeadLetters()
				f.exec("DELETE FROM events.outbox_subscriber WHERE name = 'own-poller'")
			},
			releases:    []string{"ledger=Paid", "ledger=Paid mail=Login"},
			undelivered: "ledger (backfill):; mail:", owed: adopted, mirror: adoptedMirror,
		},
	}
	var stories []story
	for _, test := range tests {
		stories = append(stories, story{test.name, unnamed, func(f *fixture) {
			test.prepare(f)
			f.advanceRowReaders()
			for _, release := range test.releases {
				f.deploy(release, pagesOfTwo)
			}
			f.wantUndelivered(test.undelivered)
			f.wantRows(owedRows, test.owed)
			f.wantRows(mirrorRows, test.mirror)
			f.wantRows(rowReaders, "")
			f.wantRows(hookedGroups, "")
		}})
	}
	playStories(t, stories)
}

// The former worker must find its failures after an interruption, and be fenced after the commit.
// No other group may stamp an event in between, past the hook.
func TestConvertIsAtomic(t *testing.T) {
	t.Parallel()
	playStories(t, []story{{"a failure at any statement", unnamed, func(f *fixture) {
		f.failInRows("ledger=Paid mail=Paid")
		f.advanceRowReaders()
		isRegistered := "SELECT name FROM events.outbox_subscriber WHERE registration = " +
			f.query("SELECT DISTINCT registration::text FROM events.outbox_subscriber")
		state := func() []string {
			return []string{f.query(rowReaders), f.query(undelivered), f.query(hookedGroups), f.query(isRegistered + " ORDER BY 1")}
		}
		before := []string{"ledger; mail", "ledger: 2=row-failure 3=row-failure 4; mail: 2=row-failure 3=row-failure 4", "", "ledger; mail"}
		after := []string{"", "ledger: 2=retry 3=dead 4; mail: 2=retry 3=dead 4", "''", ""}
		f.failEach(func(f *fixture) error {
			_, err := f.register(f.worker("ledger=Paid mail=Paid", hooked))
			return err
		}, func(statement string) {
			if got := state(); !slices.Equal(got, before) && !slices.Equal(got, after) {
				f.Fatalf("state = %q, want %q or %q after a failure of%s", got, before, after, statement)
			}
		})
		if got := state(); !slices.Equal(got, after) {
			f.Errorf("state = %q, want %q", got, after)
		}
	}}})
}
