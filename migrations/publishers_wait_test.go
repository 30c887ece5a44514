package migrations_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

// rowsOfEachKind is the size of each kind of data in [withBacklog].
const rowsOfEachKind = 100

// withBacklog returns a database of schema 28 with every kind of data that can grow without a
// bound. Each event's type says what has happened to it.
func withBacklog(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.EmptyDatabase(t)
	expect.NoError(t, migrations.UpTo(t.Context(), config(t, db), beforeTheMirror))
	exec(t, db, fmt.Sprintf(`
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at, next_retry_at)
		SELECT 'order', md5(kind || i)::uuid, kind, '{}',
			CASE WHEN kind IN ('replayed', 'resent') THEN now() END,
			CASE kind WHEN 'adopted' THEN 'infinity'::timestamptz END
		FROM unnest('{adopted, replayed, resent, retried, dead, withdrawn, pending}'::text[]) kind,
			generate_series(1, %[1]d) i;
		SELECT events.schedule('key' || i, now() + '1 day', 'order', i::text, 'due', '{}')
		FROM generate_series(1, %[1]d) i;
		INSERT INTO events.outbox_subscriber (name, group_name, types, since)
		VALUES ('shop/mail', 'shop', '{*}', '-infinity');
		INSERT INTO events.outbox_mark SELECT 'shop/mail', i, ~0::bit(1024) FROM generate_series(0, %[1]d) i;
		INSERT INTO events.outbox_owed
			(outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, last_error, next_retry_at)
		SELECT id, 'shop/mail', aggregate_type, aggregate_id, event_type = 'replayed', count, error, due::timestamptz
		FROM (VALUES ('replayed', 0, NULL, '2030-01-01'), ('retried', 2, 'slow', '2030-01-01'),
			('dead', 10, 'refused', 'infinity'), ('withdrawn', 10, 'withdrawn', 'infinity')
		) w (event_type, count, error, due) JOIN events.outbox USING (event_type);
		INSERT INTO events.outbox_action (verb, operator, about, outbox_ids, subscribers)
		SELECT verb, 'ada', 'by id', ARRAY[id], '{shop/mail}'::text[]
		FROM (VALUES ('resent', 'resend'), ('withdrawn', 'pass')) a (event_type, verb) JOIN events.outbox USING (event_type)
		UNION ALL
		SELECT 'replay', 'ada', 'shop/mail', '{}', '{}'`, rowsOfEachKind))
	return db
}

// publishAndSchedule uses the tables as a business transaction does.
const publishAndSchedule = `
	SELECT events.publish('order', 'new', 'Placed', '{}');
	SELECT events.schedule('new', now() + '1 day', 'order', 'new', 'Due', '{}');`

// observer takes a sample after each DDL command, after each write, and at the commit. A sample has
// the rows that its transaction has read or written so far, and says whether the transaction holds
// a lock for which a publisher would wait. Tests fill observer.needed with a publisher's locks.
const observer = `
	CREATE SCHEMA observer;
	CREATE TABLE observer.needed (relation OID, mode TEXT);
	CREATE TABLE observer.sample (number SERIAL, transaction XID8, after TEXT, rows BIGINT, blocks BOOLEAN);

	CREATE FUNCTION observer.take(after TEXT) RETURNS VOID LANGUAGE plpgsql AS $$
	BEGIN
		INSERT INTO observer.sample (transaction, after, rows, blocks)
		SELECT pg_current_xact_id(), after,
			sum(pg_stat_get_xact_tuples_returned(oid) + pg_stat_get_xact_tuples_inserted(oid)
				+ pg_stat_get_xact_tuples_updated(oid) + pg_stat_get_xact_tuples_deleted(oid)),
			EXISTS (SELECT FROM pg_locks held JOIN observer.needed USING (relation)
				WHERE held.pid = pg_backend_pid() AND (held.mode = 'AccessExclusiveLock'
					OR needed.mode <> 'AccessShareLock'
					AND held.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock')))
		FROM pg_class WHERE relnamespace = 'events'::regnamespace;
		PERFORM pg_stat_force_next_flush(); -- The next transaction counts from zero.
	END $$;

	CREATE FUNCTION observer.after_ddl() RETURNS event_trigger LANGUAGE plpgsql
	AS 'BEGIN PERFORM observer.take(TG_TAG); END';
	CREATE FUNCTION observer.after_write() RETURNS trigger LANGUAGE plpgsql
	AS 'BEGIN PERFORM observer.take(TG_ARGV[0]); RETURN NULL; END';

	CREATE CONSTRAINT TRIGGER observe AFTER INSERT ON observer.sample INITIALLY DEFERRED
	FOR EACH ROW WHEN (NEW.blocks AND NEW.after <> 'COMMIT') EXECUTE FUNCTION observer.after_write('COMMIT');
	DO $$
	DECLARE
		name TEXT;
	BEGIN
		FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'events' LOOP
			EXECUTE format('CREATE TRIGGER observe AFTER UPDATE OR DELETE ON events.%I
				EXECUTE FUNCTION observer.after_write(%L)', name, 'a write to ' || name);
		END LOOP;
	END $$;
	CREATE EVENT TRIGGER observe ON ddl_command_end EXECUTE FUNCTION observer.after_ddl();`

// assertNoWorkWhilePublishersWait runs one step of a migration in a database with the [observer].
// All work since the previous sample counts as done under a sample's locks.
func assertNoWorkWhilePublishersWait(t *testing.T, db *pgtest.DB, name string, step func()) {
	t.Helper()
	exec(t, db, publishAndSchedule+`
		SET CONSTRAINTS ALL IMMEDIATE;
		INSERT INTO observer.needed
		SELECT relation, mode FROM pg_locks JOIN pg_class c ON c.oid = relation
		WHERE pid = pg_backend_pid() AND c.relnamespace = 'events'::regnamespace;
		SELECT pg_stat_force_next_flush()`,
		"DELETE FROM observer.sample")
	step()
	if !query[bool](t, db, "SELECT EXISTS (SELECT FROM observer.sample)") {
		t.Fatalf("%s was not observed", name)
	}
	work := query[[]string](t, db, `
		SELECT array_agg(format('%s rows before %s', rows, after) ORDER BY number)
		FROM (SELECT number, after, blocks, rows - lag(rows, 1, 0) OVER (PARTITION BY transaction ORDER BY number) AS rows
			FROM observer.sample) s
		WHERE blocks AND rows > 0 HAVING sum(rows) >= $1
		UNION ALL SELECT '{}' LIMIT 1`, rowsOfEachKind)
	if len(work) > 0 {
		t.Errorf("publishers wait while %s reads or writes %s", name, strings.Join(work, ", "))
	}
}

// The rule holds from migration 29 on: no work that grows with the data runs while publishers wait.
func TestMigrationsDoNoDataWorkWhilePublishersWait(t *testing.T) {
	t.Parallel()
	template := withBacklog(t)
	exec(t, template, observer)
	psql := func(t *testing.T, db *pgtest.DB, script string) {
		if output, err := withPSQL(t.Context(), t, db, script); err != nil {
			t.Fatalf("%v: %s", err, output)
		}
	}
	for name, upTo := range map[string]func(t *testing.T, db *pgtest.DB, version int){
		"migrate up": func(t *testing.T, db *pgtest.DB, version int) {
			expect.NoError(t, migrations.UpTo(t.Context(), config(t, db), version))
		},
		"psql": func(t *testing.T, db *pgtest.DB, version int) {
			psql(t, db, scriptOf(t, migrations.FormatPSQL, version-1, version))
		},
		"goose": func(t *testing.T, db *pgtest.DB, version int) {
			expect.NoError(t, withGoose(t, db.URL, scriptOf(t, migrations.FormatGoose, version-1, version), "up"))
		},
		"a folder of goose": func(t *testing.T, db *pgtest.DB, version int) {
			expect.NoError(t, withGoose(t, db.URL, filesOf(t, migrations.FormatGoose, version-1, version)[0], "up"))
		},
		"a folder of plain files": func(t *testing.T, db *pgtest.DB, version int) {
			for pair := range slices.Chunk(filesOf(t, migrations.FormatPlain, version-1, version), 2) {
				exec(t, db, pair[0])
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Copy(t, template)
			for version := beforeTheMirror + 1; version <= migrations.Latest; version++ {
				assertNoWorkWhilePublishersWait(t, db, fmt.Sprint("migration ", version), func() { upTo(t, db, version) })
			}
			assertBacklogIsConverted(t, db)
		})
	}
	t.Run("migrate down", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Copy(t, template)
		expect.NoError(t, migrations.UpTo(t.Context(), config(t, db), migrations.Latest))
		for version := migrations.Latest; version > beforeTheMirror; version-- {
			assertNoWorkWhilePublishersWait(t, db, fmt.Sprint("the rollback of ", version), func() {
				_, err := migrations.Down(t.Context(), config(t, db))
				expect.NoError(t, err)
			})
		}
	})
}

// assertBacklogIsConverted checks the data of [withBacklog] after migration 29.
func assertBacklogIsConverted(t *testing.T, db *pgtest.DB) {
	t.Helper()
	expect.List(t, "converted events", query[[]string](t, db, `
		SELECT array_agg(kind ORDER BY kind) FROM (
			SELECT concat_ws(' ', e.event_type, w.subscriber, extract(year FROM e.next_retry_at), t.state,
				CASE WHEN w.request IS NOT NULL THEN 'requested' END,
				CASE get_bit(m.served, (e.id & 1023)::int) WHEN 1 THEN 'served' END) AS kind
			FROM events.outbox e
			LEFT JOIN events.outbox_owed w ON w.outbox_id = e.id
			LEFT JOIN events.outbox_stopped t ON t.outbox_id = e.id
			LEFT JOIN events.outbox_mark m ON m.block = e.id >> 10
			GROUP BY 1 HAVING count(*) = $1) k`, rowsOfEachKind), []string{
		"adopted own-poller Infinity", "dead shop/mail Infinity", "pending", "replayed shop/mail requested",
		"resent served", "retried shop/mail 2030", "withdrawn shop/mail Infinity dead",
	})
}

// In psql, each statement commits alone, so an interruption can leave any number of them applied.
func TestInterruptedScriptOf29RunsAgain(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	script := statements(scriptOf(t, migrations.FormatPSQL, beforeTheMirror, beforeTheMirror+1))
	interrupted := withBacklog(t)
	for i, statement := range script {
		exec(t, interrupted, statement)
		if query[int](t, interrupted, "SELECT events.outbox_schema_version()") > beforeTheMirror {
			assertBacklogIsConverted(t, interrupted)
			return
		}
		if strings.Contains(statement, "CREATE OR REPLACE FUNCTION") || strings.HasPrefix(statement, "REVOKE") {
			continue // These leave nothing that a second run could meet.
		}
		t.Run(fmt.Sprint("after statement ", i+1), func(t *testing.T) {
			db := pgtest.Copy(t, interrupted)
			exec(t, db, script...)
			assertBacklogIsConverted(t, db)
		})
	}
	t.Error("the script has not changed the version")
}

// A transaction has published, and waits for a table that the migration has locked for its data
// work. The migration has a longer deadlock_timeout, so that a deadlock would abort the publisher.
func TestMigration29GivesWayToAPublisherThatWaitsForIt(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const owedIsLocked = `EXISTS (SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
		WHERE d.datname = current_database() AND relation = 'events.outbox_owed'::regclass
			AND mode = 'AccessExclusiveLock' AND granted)`
	db := withBacklog(t)
	// Once it has that lock, the migration pauses until the publisher waits.
	exec(t, db, `CREATE SEQUENCE public.pauses;
		CREATE FUNCTION public.pause() RETURNS event_trigger LANGUAGE plpgsql AS $pause$
		BEGIN
			IF `+owedIsLocked+` THEN
				IF nextval('public.pauses') = 1 THEN `+pgtest.AwaitWaiter+` END IF;
			END IF;
		END $pause$;
		CREATE EVENT TRIGGER pause ON ddl_command_end EXECUTE FUNCTION public.pause()`)
	patient := config(t, db)
	patient.RuntimeParams["deadlock_timeout"] = "1min"
	publisher := db.Connect(t)
	beside := func(direction string, migrate func() error) {
		exec(t, db, "ALTER SEQUENCE public.pauses RESTART")
		_, err := publisher.Exec(t.Context(), "BEGIN; SET LOCAL deadlock_timeout = '500ms';"+publishAndSchedule)
		expect.NoError(t, err)
		ended := make(chan error, 1)
		go func() { ended <- migrate() }()
		eventually(t, db, "SELECT "+owedIsLocked)
		_, err = publisher.Exec(t.Context(), "SELECT FROM events.outbox_failures LIMIT 1; COMMIT")
		if err := errors.Join(err, <-ended); err != nil {
			t.Fatalf("%s: %v", direction, err)
		}
	}
	beside("up", func() error { return migrations.UpTo(t.Context(), patient, beforeTheMirror+1) })
	assertBacklogIsConverted(t, db)
	beside("down", func() error {
		_, err := migrations.Down(t.Context(), patient)
		return err
	})
}
