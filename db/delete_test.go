package db_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	publishedLongAgo = "published_at = '2001-01-01'"
	erasing          = "SET LOCAL outbox.erasing = on"
)

var (
	deleteTheEvent = fmt.Sprintf("DELETE FROM events.outbox WHERE id = %d", theEvent)
	rowReaderRuns  = subscribes(legacy) + ";" + subscriberHas(legacy, readsRows)
	oneDay         = (24 * time.Hour).Microseconds()
)

// wantFate checks whether theEvent is "deleted", "published" or "unpublished".
func wantFate(t *testing.T, db eventsdb.DBTX, want string) {
	t.Helper()
	got := value[string](t, db, `SELECT COALESCE((
		SELECT CASE WHEN published_at IS NULL THEN 'unpublished' ELSE 'published' END
		FROM events.outbox WHERE id = $1), 'deleted')`, theEvent)
	if got != want {
		t.Errorf("the event is %s, want it %s", got, want)
	}
}

// The archive and the trigger on DELETE agree on which published events a subscriber still needs.
func TestDeletePublishedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, eventHas(theEvent, publishedLongAgo), hasMarked(mail, theEvent))
	lags := subscribes(crm)
	dropped := lags + ";" + subscriberHas(crm, "types = '{Paid}', patterns = '{Paid}'")
	period := func(set string) string { return "UPDATE events.outbox_period SET " + set }
	laterPeriod := func(unread string) string {
		return `INSERT INTO events.outbox_period SELECT subscriber, number + 1, group_name, since, '{*}', awaited, '` +
			unread + `', published_from FROM events.outbox_period`
	}
	missing := func(since string) string { return subscriberHas(legacy, "missing_since = now(), since = '"+since+"'") }
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"everyone has processed it", nil, "deleted"},
		{"there are no subscribers", given{forget(mail)}, "deleted"},
		{"a row reader needs no bit", given{rowReaderRuns}, "deleted"},
		{"the unnamed group lags", given{subscribes(legacy)}, "published"},
		{"it is missing from the unnamed group", given{subscribes(legacy), missing("2000-01-01")}, "published"},
		{"the same without any named group", given{subscribes(legacy), missing("2000-01-01"), forget(mail)}, "published"},
		{"it went missing afterwards", given{subscribes(legacy), missing("2002-01-01")}, "deleted"},
		{"a subscriber lags", given{lags}, "published"},
		{"it has marked other events", given{lags, hasMarked(crm, sameBit), hasMarked(crm, laterEvent)}, "published"},
		{"it does not want the type", given{lags, subscriberHas(crm, otherTypes)}, "deleted"},
		{"it begins with this event", given{lags, subscriberHas(crm, "since = '2001-01-01'")}, "published"},
		{"it begins after this event", given{lags, subscriberHas(crm, "since = '2001-01-02'")}, "deleted"},

		{"a retry", given{owes(mail, theEvent, retry)}, "published"},
		{"a dead letter", given{owes(mail, theEvent, deadLetter)}, "published"},
		{"a retry without any named group", given{forget(mail), owes(legacy, theEvent, retry)}, "published"},
		{"a former dead letter that is still needed", given{lags, eventHas(theEvent, isDead)}, "published"},
		{"an earlier event's retry", given{owes(mail, earlierEvent, retry)}, "deleted"},
		{"a replay from an earlier event", given{owes(mail, earlierEvent, replay)}, "published"},
		{"a replay that was given up", given{owes(mail, earlierEvent, replay+","+deadLetter)}, "deleted"},
		{"a replay from a later event", given{owes(mail, laterEvent, replay)}, "deleted"},
		{"replays of other aggregates", given{owes(mail, otherKind, replay), owes(mail, otherOrder, replay)}, "deleted"},

		{"the backlog of a dropped type", given{dropped}, "published"},
		{"a backlog without any named group", given{dropped, forget(mail), forget(crm)}, "published"},
		{"the first event after the drop", given{dropped, period(fmt.Sprint("backlog_to = ", earlierEvent))}, "published"},
		{"a standby's type", given{dropped, period("backlog_to = NULL")}, "published"},
		{"it belongs to a later period", given{dropped, laterPeriod("{(,)}")}, "deleted"},
		{"it was read before that period", given{dropped, laterPeriod("{}")}, "published"},
		{"it was read before the drop", given{dropped, period("unread = '{}'")}, "deleted"},
		{"it was published as the backlog began", given{dropped, period("published_from = '2001-01-01'")}, "published"},
		{"it was published before the backlog", given{dropped, period("published_from = '2001-01-02'")}, "deleted"},
		{"another type was dropped", given{dropped, period("awaited = '{Pl_ced}'")}, "deleted"},
		{"a wildcard still serves the type", given{dropped, period("served = '{Pl*}'")}, "deleted"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, c.given...)
			for _, dryRun := range []bool{true, false} {
				params := eventsdb.ArchiveRangeParams{OnlyLook: dryRun, RetentionUs: oneDay, PageSize: 10}
				page := must(eventsdb.New(tx).ArchiveRange(t.Context(), params))(t)
				equal(t, "the events that the archive takes", page.Expired, theEventIf(c.want == "deleted"))
			}
			exec(t, tx, deleteTheEvent)
			wantFate(t, tx, c.want)
		})
	}
}

// The trigger trusts the archive's own check, so that check must see whatever happens to an event
// while the archive copies it.
func TestArchiveKeepsWhatIsClaimedMeanwhile(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, claim string
		blocks      bool // on the event's lock, so the archive's own transaction runs it
		want        string
	}{
		{"nothing", "SELECT", false, "deleted"},
		{"a replay from an earlier event", owes(mail, earlierEvent, replay), false, "published"},
		{"a new subscriber", subscribes(crm), false, "published"},
		{"a dropped type", subscribes(crm) + ";" + subscriberHas(crm, "types = '{Paid}', patterns = '{Paid}'"), false, "published"},
		{"a resend", owes(mail, theEvent, resend), true, "published"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			d := exampleDatabase(t)
			exec(t, d.Pool, eventHas(theEvent, publishedLongAgo), hasMarked(mail, theEvent))
			claim := func(_ context.Context, tx pgx.Tx, _ []int64) error {
				if c.blocks {
					exec(t, tx, c.claim)
				} else {
					exec(t, d.Pool, c.claim)
				}
				return nil
			}
			must(admin.Archive(t.Context(), d.Pool, admin.ArchiveOptions{Copy: claim, Pause: -1}))(t)
			wantFate(t, d.Pool, c.want)
		})
	}
}

func TestTriggerTrustsOnlyTheArchivesCheck(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	role, _ := d.AsRole(t)
	exec(t, d.Pool, eventHas(theEvent, publishedLongAgo), eventHas(sameBit, publishedLongAgo), hasMarked(mail, sameBit),
		"GRANT USAGE ON SCHEMA events TO "+role, "GRANT SELECT, DELETE ON events.outbox TO "+role)
	hides := func(table string) given {
		return given{"ALTER TABLE events." + table + " ENABLE ROW LEVEL SECURITY", "SET LOCAL ROLE " + role}
	}
	usersTrigger := given{
		"CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN " + deleteTheEvent + "; RETURN NULL; END $$",
		"CREATE TRIGGER tidy AFTER DELETE ON events.outbox FOR EACH ROW EXECUTE FUNCTION tidy()",
	}
	for _, c := range []struct {
		name     string
		given    given
		archived int64
	}{
		{"a later statement", nil, sameBit},
		{"a statement of another trigger", usersTrigger, sameBit},
		{"the subscribers are hidden", hides("outbox_subscriber"), theEvent},
		{"the owed rows are hidden", hides("outbox_owed"), theEvent},
		{"the periods are hidden", hides("outbox_period"), theEvent},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, c.given...)
			must(eventsdb.New(tx).DeletePublished(t.Context(), []int64{c.archived}))(t)
			exec(t, tx, deleteTheEvent)
			wantFate(t, tx, "published")
		})
	}
}

func TestDeleteUnpublishedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, rowReaderRuns)
	marked := hasMarked(mail, theEvent)
	dead := eventHas(theEvent, isDead)
	for _, c := range []struct {
		name  string
		given given
		want  string
	}{
		{"a subscriber waits for it", nil, "unpublished"},
		{"a subscriber retries it", given{marked, owes(mail, theEvent, retry)}, "unpublished"},
		{"an erasure deletes it anyway", given{erasing}, "deleted"},
		{"only a row reader waits for it", given{marked}, "deleted"},
		{"a row reader has an owed row for it", given{marked, owes(legacy, theEvent, retry)}, "unpublished"},
		{"nobody else needs a dead letter", given{marked, dead}, "deleted"},
		{"a subscriber waits for a dead letter", given{dead}, "published"},
		{"a dead letter is owed to a row reader", given{marked, dead, owes(legacy, theEvent, retry)}, "published"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, append(c.given, deleteTheEvent)...)
			wantFate(t, tx, c.want)
			equal(t, "other published events", eventsWhere(t, tx, fmt.Sprint("published_at IS NOT NULL AND id <> ", theEvent)), nil)
		})
	}

	t.Run("a statement warns once, and a discard not at all", func(t *testing.T) {
		warnings := 0
		config := d.Pool.Config().ConnConfig
		config.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) { warnings++ }
		conn := must(pgx.ConnectConfig(t.Context(), config))(t)
		defer conn.Close(t.Context())
		exec(t, conn, "BEGIN", "DELETE FROM events.outbox", "DELETE FROM events.outbox", dead)
		wantSQLState(t, eventsdb.New(conn).DiscardBatch(t.Context(), []int64{theEvent}), "", "the discard is valid")
		if warnings != 2 {
			t.Errorf("%d warnings, want 2: one for each DELETE that has skipped events", warnings)
		}
	})
}

// A new event must not inherit the progress of a deleted event that had its id.
func TestDeleteClearsProgress(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, subscribes(crm), hasMarked(crm, theEvent))
	for _, id := range []int64{sameBit, theEvent, laterEvent} {
		exec(t, d.Pool, hasMarked(mail, id), hasReceipt(mail, id))
	}
	for _, c := range []struct{ name, statement, wantOthers string }{
		{"DELETE", deleteTheEvent, "marked, receipt"},
		{"TRUNCATE", "TRUNCATE events.outbox CASCADE", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, c.statement, runCommitTriggers)
			wantProgress(t, tx, mail, theEvent, "")
			wantProgress(t, tx, crm, theEvent, "")
			wantProgress(t, tx, mail, sameBit, c.wantOthers)
			wantProgress(t, tx, mail, laterEvent, c.wantOthers)
			for _, rows := range []string{"events.outbox_deleted", "events.outbox_mark WHERE bit_count(bits) = 0"} {
				if n := value[int](t, tx, "SELECT count(*) FROM "+rows); n != 0 {
					t.Errorf("%d rows in %s, want none: they would pile up", n, rows)
				}
			}
		})
	}
}

// After a swap, the foreign key of outbox_owed leads to the former table until a repair.
func TestDeleteFromAFormerTable(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, hasMarked(mail, theEvent), owes(mail, theEvent, retry),
		"UPDATE events.outbox SET "+isDead,
		"VACUUM FULL events.outbox", // so that a row has the same ctid in both tables
		"ALTER TABLE events.outbox RENAME TO former",
		"CREATE TABLE events.outbox (LIKE events.former INCLUDING ALL)",
		"INSERT INTO events.outbox SELECT * FROM events.former")
	const repair = `ALTER TABLE events.outbox_owed DROP CONSTRAINT outbox_owed_outbox_id_fkey,
		ADD FOREIGN KEY (outbox_id) REFERENCES events.outbox ON DELETE CASCADE`
	for _, c := range []struct {
		name     string
		given    given
		wantKept bool
	}{
		{"it is protected before the repair", nil, true},
		{"it can be emptied afterwards", given{repair}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, append(c.given, "DELETE FROM events.former", runCommitTriggers)...)
			if kept := value[bool](t, tx, "SELECT EXISTS (SELECT FROM events.former)"); kept != c.wantKept {
				t.Errorf("the former table has rows = %t, want %t", kept, c.wantKept)
			}
			wantProgress(t, tx, mail, theEvent, "marked, retry 2 (old)")
			equal(t, "published events in the new table", eventsWhere(t, tx, "published_at IS NOT NULL"), nil)
		})
	}
}

// An event can change between its selection and its deletion, so each query checks it again.
func TestQueriesDeleteOnlyWhatTheyName(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, forget(mail))
	all := eventsWhere(t, d.Pool, "true")
	others := eventsWhere(t, d.Pool, fmt.Sprint("id <> ", theEvent))
	archive := func(q *eventsdb.Queries) error { return ignored(q.DeletePublished(t.Context(), []int64{theEvent})) }
	discard := func(q *eventsdb.Queries) error { return q.DiscardBatch(t.Context(), []int64{theEvent}) }
	erase := func(q *eventsdb.Queries) error { return ignored(q.EraseEvents(t.Context(), []int64{theEvent})) }
	for _, c := range []struct {
		name, state string
		query       func(*eventsdb.Queries) error
		want        []int64
	}{
		{"the archive deletes a published event", isPublished, archive, others},
		{"the archive keeps a dead letter", isDead, archive, all},
		{"a discard deletes a dead letter", isDead, discard, others},
		{"a discard keeps a retried event", isDue, discard, all},
		{"a discard keeps a published event", isDead + "," + publishedLongAgo, discard, all},
		{"an erasure deletes any event", isDue, erase, others},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, "UPDATE events.outbox SET "+c.state)
			wantSQLState(t, c.query(eventsdb.New(tx)), "", "the query is valid")
			equal(t, "remaining events", eventsWhere(t, tx, "true"), c.want)
		})
	}

	t.Run("a discard deletes one subscriber's dead letter, and no retry", func(t *testing.T) {
		tx := begin(t, d, owes(mail, theEvent, deadLetter), owes(mail, laterEvent, retry),
			owes(crm, theEvent, deadLetter), owes(mail, earlierEvent, deadLetter))
		params := eventsdb.DiscardOwedParams{Ids: []int64{theEvent, laterEvent}, Subscribers: []string{mail, mail}}
		wantSQLState(t, eventsdb.New(tx).DiscardOwed(t.Context(), params), "", "the query is valid")
		wantProgress(t, tx, mail, theEvent, "")
		wantProgress(t, tx, mail, laterEvent, "retry 2 (old)")
		wantProgress(t, tx, crm, theEvent, "dead 2 (old)")
		wantProgress(t, tx, mail, earlierEvent, "dead 2 (old)")
	})

	t.Run("forgetting a subscriber keeps the progress of the others", func(t *testing.T) {
		tx := begin(t, d)
		for _, name := range []string{mail, crm} {
			exec(t, tx, subscribes(name), hasMarked(name, theEvent), owes(name, theEvent, retry), hasReceipt(name, theEvent))
		}
		wantSQLState(t, eventsdb.New(tx).ForgetSubscriber(t.Context(), mail), "", "the query is valid")
		wantProgress(t, tx, mail, theEvent, "")
		wantProgress(t, tx, crm, theEvent, "marked, retry 2 (old), receipt")
	})
}

// The archive stops at a page with young events and no old ones. The retention is one day.
func TestArchiveRangeAges(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, forget(mail))
	for _, c := range []struct {
		name, occurred, published string
		old, young                bool
	}{
		{"published before the cutoff", "-25h", "-25h", true, false},
		{"published at the cutoff", "-24h", "-24h", false, true},
		{"published late", "-25h", "-1h", false, false},
		{"published in the future", "-1h", "1h", false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := begin(t, d, fmt.Sprintf("UPDATE events.outbox SET occurred_at = now() + '%s', published_at = now() + '%s'",
				c.occurred, c.published))
			params := eventsdb.ArchiveRangeParams{RetentionUs: oneDay, After: earlierEvent, PageSize: 1}
			page := must(eventsdb.New(tx).ArchiveRange(t.Context(), params))(t)
			equal(t, "old and young", []bool{page.Old, page.Young}, []bool{c.old, c.young})
			equal(t, "expired events", page.Expired, theEventIf(c.old))
		})
	}
}

func TestArchiveRangeBesideALockedEvent(t *testing.T) {
	t.Parallel()
	d := exampleDatabase(t)
	exec(t, d.Pool, forget(mail), eventHas(theEvent, publishedLongAgo))
	begin(t, d, "SELECT FROM events.outbox FOR KEY SHARE")
	for name, dryRun := range map[string]bool{"a dry run needs no lock": true, "a real run skips it": false} {
		params := eventsdb.ArchiveRangeParams{OnlyLook: dryRun, RetentionUs: oneDay, PageSize: 10}
		page := must(eventsdb.New(d.Pool).ArchiveRange(t.Context(), params))(t)
		equal(t, "expired events, because "+name, page.Expired, theEventIf(dryRun))
	}
}
