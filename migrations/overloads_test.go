package migrations_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Every call that schema 25 accepts keeps its function, whichever types a driver sends. With the
// further arguments, the same call stores the same event.
func TestOverloadsKeepExistingCalls(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	down(t, db, 25)
	exec(t, db, `
		CREATE DOMAIN label AS varchar(20);
		CREATE TABLE calls AS
		SELECT format(form, '''order''' || type, id, '''Paid''' || type) AS call
		FROM unnest(ARRAY['', '::text', '::varchar', '::char(9)', '::name', '::label']) type,
			unnest(ARRAY['42', '42::bigint', '''42''', '''42''::text', '''42''::varchar', 'md5('''')::uuid']) id,
			unnest(ARRAY[
				'publish(%s, %s, %s',
				'publish(%s, %s, %s, ''{"a": null}'', ''2''',
				'publish(%s, %s, %s, NULL, 2, ''a'', ''b''::varchar, ''c''',
				'publish(event_type => %3$s, aggregate_id => %2$s, aggregate_type => %1$s, version => 2',
				'schedule(''k'', now(), %s, %s, %s',
				'schedule(NULL, now(), %s, %s, %s, ''[1]'', 2, ''a'', ''b'', ''c''']) form;
		CREATE FUNCTION try(call TEXT, OUT callee TEXT, OUT stored TEXT) LANGUAGE plpgsql AS $$
		BEGIN
			EXECUTE 'CREATE VIEW caller AS SELECT events.' || call || ')';
			SELECT refobjid INTO STRICT callee FROM pg_depend d JOIN pg_rewrite r ON r.oid = d.objid
			WHERE r.ev_class = to_regclass('caller') AND d.refclassid = 'pg_proc'::regclass;
			EXECUTE 'TABLE caller';
			SELECT e::text INTO STRICT stored FROM (
				SELECT aggregate_type, aggregate_id, event_type, payload FROM events.outbox UNION ALL
				SELECT aggregate_type, aggregate_id, event_type, payload FROM events.outbox_scheduled) e;
			RAISE SQLSTATE 'UNDO1';
		EXCEPTION WHEN SQLSTATE 'UNDO1' THEN
		END $$;
		CREATE TABLE before AS SELECT * FROM calls, try(call)`)
	up(t, db)
	changed := query[[]string](t, db, `
		SELECT array_agg(call) FROM before b, try(call) same, try(call || ', attributes => NULL') longer
		WHERE (b.callee, b.stored, b.stored) IS DISTINCT FROM (same.callee, same.stored, longer.stored)`)
	if len(changed) > 0 {
		t.Errorf("these calls have changed: %q", changed)
	}
}

func TestOverloadsKeepGrants(t *testing.T) {
	t.Parallel()
	for name, defaults := range map[string]string{
		"PUBLIC gets new functions": "SELECT",
		"PUBLIC gets nothing":       "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			down(t, db, 25)
			role, publisher := db.AsRole(t)
			exec(t, db, defaults,
				"REVOKE ALL ON ALL FUNCTIONS IN SCHEMA events FROM PUBLIC",
				"GRANT USAGE ON SCHEMA events TO "+role,
				"GRANT USAGE ON events.outbox_id_seq TO "+role,
				"GRANT INSERT, SELECT (id) ON events.outbox TO "+role,
				"GRANT INSERT, UPDATE, SELECT (key) ON events.outbox_scheduled TO "+role,
				"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA events TO "+role)
			up(t, db)
			exec(t, publisher, `SELECT events.publish('a', 1, 'E'),
				events.publish('a', 1, 'E', attributes => '{"a": 1}', lock_aggregate => true),
				events.schedule('k', now(), 'a', 1, 'E', attributes => '{"a": 1}')`)
			open := query[int](t, db, `SELECT count(*) FROM pg_proc
				WHERE pronamespace = 'events'::regnamespace AND proname IN ('publish', 'schedule')
					AND has_function_privilege('public', oid, 'EXECUTE')`)
			if open > 0 {
				t.Errorf("PUBLIC may call %d functions", open)
			}
		})
	}
}
