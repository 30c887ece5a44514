package db_test

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/auditfill"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/sink/cloudevent"
)

//go:embed roles.sql
var grants string

// documentedSQL returns the SQL blocks of docs/roles.md, keyed by their heading. The second block
// under a heading has the key "HEADING, 2".
func documentedSQL(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile("../docs/roles.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := map[string]string{}
	for _, section := range regexp.MustCompile(`\n###? `).Split(string(text), -1)[1:] {
		heading, body, _ := strings.Cut(section, "\n")
		for i, block := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(body, -1) {
			key := heading
			if i > 0 {
				key = fmt.Sprintf("%s, %d", heading, i+1)
			}
			blocks[key] = block[1]
		}
	}
	return blocks
}

// connectAs opens a session as the given role.
func connectAs(t *testing.T, server *temppg.Server, database, role, application string) *pgx.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(server.URL(database))
	if err != nil {
		t.Fatal(err)
	}
	config.User = role
	config.RuntimeParams["application_name"] = application
	conn, err := pgx.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(t.Context()) })
	return conn
}

// createRoles runs the administrator's statements as a role that is no superuser, like the one that
// a managed server provides. It returns that role's session.
func createRoles(t *testing.T, server *temppg.Server, database string) *pgx.Conn {
	t.Helper()
	documented := documentedSQL(t)
	provider := connectAs(t, server, database, "postgres", "")
	exec(t, provider, "CREATE ROLE administrator LOGIN CREATEROLE", "GRANT CREATE ON DATABASE "+database+" TO administrator")
	administrator := connectAs(t, server, database, "administrator", "")
	exec(t, administrator, documented["Roles"], documented["Operator"], "CREATE SCHEMA audit AUTHORIZATION outbox_owner")
	if value[int](t, provider, "SELECT current_setting('server_version_num')::int") >= 160000 {
		denied(t, administrator, documented["Operator, 2"])
		exec(t, provider, "GRANT pg_monitor, pg_signal_backend TO administrator WITH ADMIN OPTION")
	}
	exec(t, administrator, documented["Operator, 2"])
	return administrator
}

// denied fails the test unless each statement is rejected with insufficient_privilege.
func denied(t *testing.T, conn *pgx.Conn, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := conn.Exec(t.Context(), statement)
		var pg *pgconn.PgError
		if !errors.As(err, &pg) || pg.Code != errtext.InsufficientPrivilege {
			t.Errorf("%s: %v, want insufficient_privilege", statement, err)
		}
	}
}

func TestRoles(t *testing.T) {
	t.Parallel()
	const database = "postgres"
	server := pgtest.Cluster(t) // a separate server, because all databases share its roles
	documented := documentedSQL(t)

	createRoles(t, server, database)
	owner := connectAs(t, server, database, "outbox_owner", "")
	if err := migrations.Up(t.Context(), owner.Config(), nil); err != nil {
		t.Fatalf("the owner cannot migrate: %v", err)
	}
	if _, err := audit.Create(t.Context(), owner); err != nil {
		t.Fatalf("the owner cannot make the audit's table: %v", err)
	}
	// Hardened databases revoke this default privilege.
	exec(t, owner, "REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA events FROM PUBLIC")
	exec(t, owner, grants, documented["Publisher"], documented["Inbox"], documented["Audit"])
	publisher := connectAs(t, server, database, "outbox_publisher", "")
	worker := connectAs(t, server, database, "outbox_worker", pgnames.OwnerApplication)
	operator := connectAs(t, server, database, "outbox_operator", "")
	publish := func() int64 {
		t.Helper()
		return value[int64](t, publisher, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
			VALUES ('order', '00000000-0000-0000-0000-000000000001', 'Placed', '{}', now()) RETURNING id`)
	}

	t.Run("the publisher publishes, and can do nothing else", func(t *testing.T) {
		id := publish()
		exec(t, publisher, "SELECT events.publish('customer', 42, 'Renamed')")
		if err := pgx.BeginFunc(t.Context(), publisher, func(tx pgx.Tx) error {
			return ignored(inbox.Receive(t.Context(), tx, &cloudevent.Event{Source: "/outbox/shop", ID: "1", Type: "Paid"}))
		}); err != nil {
			t.Error(err)
		}
		// `outbox receive` checks the version when it starts.
		must(eventsdb.New(publisher).SchemaVersion(t.Context()))(t)
		exec(t, publisher, "SELECT meta.namespace, outbox.occurred_at FROM events.outbox AS outbox, events.outbox_meta AS meta WHERE outbox.id = 1")
		const insert = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, "
		denied(t, publisher,
			insert+"id) VALUES ('order', gen_random_uuid(), 'Placed', '{}', 4711)",
			insert+"published_at) VALUES ('order', gen_random_uuid(), 'Placed', '{}', now())",
			insert+"retry_count) VALUES ('order', gen_random_uuid(), 'Placed', '{}', 1)",
			insert+"occurred_at) VALUES ('order', gen_random_uuid(), 'Placed', '{}', now()) RETURNING payload",
			"SELECT payload FROM events.outbox",
			"SELECT count(published_at) FROM events.outbox",
			"UPDATE events.outbox SET payload = '{}'",
			"DELETE FROM events.outbox",
			"TRUNCATE events.outbox",
			"SELECT setval('events.outbox_id_seq', 1)",
			"SELECT * FROM events.outbox_owed",
			"SELECT * FROM events.outbox_failures",
			"UPDATE events.outbox_meta SET namespace = gen_random_uuid()",
			"ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify",
			"SELECT events.outbox_set_notify('off')",
			"CREATE TABLE events.mine ()",
		)
		if n := value[int64](t, owner, "SELECT count(*) FROM events.outbox WHERE id = $1 AND published_at IS NULL", id); n != 1 {
			t.Errorf("%d pending events have the id, want 1: a publisher can only insert", n)
		}
	})

	queries := eventsdb.New(worker)
	ctx := t.Context()
	t.Run("the worker may run each of its queries", func(t *testing.T) {
		conn := connectAs(t, server, database, "outbox_worker", "")
		// A custom plan for NULL arguments could omit tables, and so skip their privilege checks.
		exec(t, conn, "SET plan_cache_mode = force_generic_plan")
		for name, sql := range queriesOfWorkers(t) {
			if name == "AddNamespace" { // It is optional, and only the owner may choose the public ids.
				continue
			}
			explain := fmt.Sprintf("EXPLAIN EXECUTE %q", name) // checks privileges
			if n := len(must(conn.Prepare(ctx, name, sql))(t).ParamOIDs); n > 0 {
				explain += "(NULL" + strings.Repeat(", NULL", n-1) + ")"
			}
			if _, err := conn.Exec(ctx, explain); err != nil {
				t.Errorf("query %s: %v, want no error: the worker's grants must cover it", name, err)
			}
		}
	})

	schedules := func(t *testing.T) {
		exec(t, publisher, "SELECT events.schedule(key, now(), 'order', 1, 'Placed') FROM unnest('{a,a,b,c,d}'::text[]) key", "SELECT events.cancel('a')")
		err := pgx.BeginFunc(ctx, publisher, func(tx pgx.Tx) error {
			m := outbox.Message{AggregateType: "order", AggregateID: uuid.New(), EventType: "Placed"}
			return errors.Join(outbox.Schedule(ctx, tx, "b", time.Now(), m), ignored(outbox.Cancel(ctx, tx, "b")))
		})
		if err != nil {
			t.Error(err)
		}
		viewer := connectAs(t, server, database, "outbox_viewer", "")
		equal(t, "cancelled", must(actions.CancelScheduled(ctx, operator, "a", "b", "c"))(t), []string{"c"})
		exec(t, publisher, "SELECT events.schedule('seen', now() + '1h', 'order', 1, 'Reminder')")
		seen := must(inspect.PageScheduled(ctx, viewer, inspect.ScheduledFilter{KeyPrefix: "seen"}, "", func() bool { return true }))(t).Events[0]
		if err := actions.CancelScheduledEvent(ctx, operator, seen.Key, seen.ScheduledAt, actions.Order{}); err != nil {
			t.Error(err)
		}
		listed := must(inspect.ListScheduled(ctx, viewer, inspect.ScheduledFilter{}))(t)
		batch := decoded[struct{ Moved int }](t, must(queries.MoveDue(ctx, eventsdb.MoveDueParams{Most: 1000}))(t)...)
		if len(listed) != 1 || batch.Moved != 1 {
			t.Errorf("listed %v and moved %d, want one scheduled event in both", listed, batch.Moved)
		}
		denied(t, publisher, "SELECT payload FROM events.outbox_scheduled")
		denied(t, viewer, "DELETE FROM events.outbox_scheduled")
		denied(t, worker, "UPDATE events.outbox_scheduled SET payload = '{}'")
	}
	t.Run("each role does its part for scheduled events", schedules)

	t.Run("the migration from schema 15 gives the new grants", func(t *testing.T) {
		const grants = `SELECT ARRAY(SELECT concat_ws(' ', a.grantee::regrole, a.privilege_type, o.name)
			FROM (SELECT relname, relacl FROM pg_class UNION ALL SELECT proname, proacl FROM pg_proc) o (name, acl), aclexplode(o.acl) a
			WHERE o.name LIKE 'outbox%' ORDER BY 1)`
		want := append(value[[]string](t, owner, grants),
			"outbox_operator DELETE outbox_mark", "outbox_viewer EXECUTE outbox_unmarked", "outbox_worker EXECUTE outbox_advance")
		for range migrations.Latest - 15 {
			must(migrations.Down(ctx, owner.Config()))(t)
		}
		exec(t, owner, "REVOKE UPDATE ON events.outbox_subscriber FROM outbox_worker", "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
		if err := migrations.Up(ctx, owner.Config(), nil); err != nil {
			t.Fatal(err)
		}
		equal(t, "grants", slices.Sorted(slices.Values(value[[]string](t, owner, grants))), slices.Sorted(slices.Values(want)))
		exec(t, owner, "REVOKE DELETE ON events.outbox_mark FROM outbox_operator", "REVOKE EXECUTE ON FUNCTION events.outbox_unmarked FROM outbox_viewer")
		schedules(t)
	})

	t.Run("a standby sees the owner's session as its own, and may end it", func(t *testing.T) {
		must(queries.TryOwn(ctx, pgnames.OwnerLock))(t)
		standby := eventsdb.New(connectAs(t, server, database, "outbox_worker", pgnames.OwnerApplication))
		session := must(standby.OwnerSessions(ctx, eventsdb.OwnerSessionsParams{
			ApplicationPrefix: pgnames.OwnerApplication,
			LockKey:           int64(pgnames.OwnerLock),
			PartitionKey:      int64(pgnames.PartitionLock),
			KeeperKey:         int64(pgnames.LeaderLock),
		}))(t)[0]
		if session.Pid != int32(worker.PgConn().PID()) || !session.Ours {
			t.Errorf("session = %+v, want pid %d, of our own role", session, worker.PgConn().PID())
		}
		victim := connectAs(t, server, database, "outbox_worker", "")
		if ended := must(standby.TerminateSession(ctx, int32(victim.PgConn().PID())))(t); !ended {
			t.Error("the session lives on, want it ended: a standby must be able to replace a frozen owner")
		}
		if err := queries.ReleaseAll(ctx); err != nil {
			t.Errorf("release the locks: %v, want no error", err)
		}
	})

	t.Run("the worker can do nothing else", func(t *testing.T) {
		denied(t, worker,
			"INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', gen_random_uuid(), 'Placed', '{}')",
			"UPDATE events.outbox SET payload = '{}'",
			"UPDATE events.outbox SET id = 4711",
			"DELETE FROM events.outbox",
			"TRUNCATE events.outbox_owed",
			"SELECT nextval('events.outbox_id_seq')",
			"SELECT * FROM events.outbox_migrations",
			"ALTER TABLE events.outbox DISABLE TRIGGER outbox_notify",
			"SELECT events.outbox_set_notify('off')",
		)
	})

	t.Run("the worker is told which privilege is missing, in the syntax of GRANT", func(t *testing.T) {
		missingPrivileges := func(archives bool) ([]string, error) {
			return queries.MissingPrivileges(ctx, eventsdb.MissingPrivilegesParams{Sequence: sequence, Archives: archives})
		}
		if missing := must(missingPrivileges(false))(t); len(missing) > 0 {
			t.Fatalf("missing privileges = %q, want none after the documented grants", missing)
		}
		equal(t, "to archive as well", must(missingPrivileges(true))(t), []string{"DELETE ON events.outbox"})
		for revoke, want := range map[string]string{
			"SELECT ON events.outbox":                  "SELECT ON events.outbox",
			"UPDATE (next_retry_at) ON events.outbox":  "UPDATE (published_at, retry_count, last_error, next_retry_at) ON events.outbox",
			"SELECT ON events.outbox_meta":             "SELECT ON events.outbox_meta",
			"SELECT ON events.outbox_owed":             "SELECT ON events.outbox_owed",
			"INSERT ON events.outbox_owed":             "INSERT ON events.outbox_owed",
			"UPDATE ON events.outbox_owed":             "UPDATE ON events.outbox_owed",
			"DELETE ON events.outbox_owed":             "DELETE ON events.outbox_owed",
			"DELETE ON events.outbox_receipt":          "DELETE ON events.outbox_receipt",
			"INSERT ON events.outbox_subscriber":       "INSERT ON events.outbox_subscriber",
			"UPDATE ON events.outbox_mark":             "UPDATE ON events.outbox_mark",
			"INSERT ON events.outbox_group":            "INSERT ON events.outbox_group",
			"EXECUTE ON FUNCTION events.outbox_settle": "EXECUTE ON FUNCTION events.outbox_settle",
			"INSERT ON events.outbox_attempt":          "INSERT ON events.outbox_attempt",
			"UPDATE ON events.outbox_minute":           "UPDATE ON events.outbox_minute",
			"DELETE ON events.outbox_type":             "DELETE ON events.outbox_type",
			"SELECT ON SEQUENCE events.outbox_id_seq":  "SELECT ON SEQUENCE events.outbox_id_seq",
		} {
			exec(t, owner, "REVOKE "+revoke+" FROM outbox_worker")
			missing := must(missingPrivileges(false))(t)
			equal(t, "without "+revoke, missing, []string{want})
			for _, privilege := range missing {
				exec(t, owner, "GRANT "+privilege+" TO outbox_worker")
			}
			equal(t, "granted again", must(missingPrivileges(false))(t), nil)
		}
	})

	t.Run("each role that serves the console sees all of its pages", func(t *testing.T) {
		id := publish()
		for _, role := range []string{"outbox_worker", "outbox_operator", "outbox_viewer"} {
			conn := connectAs(t, server, database, role, "")
			_, err := status.Look(ctx, conn)
			_, _, err2 := status.Catalogue(ctx, conn)
			_, err3 := inspect.List(ctx, conn, inspect.Filter{}, states.Page{Limit: 10})
			d, err4 := inspect.Show(ctx, conn, id)
			_, err5 := status.UnseenTypes(ctx, conn)
			exec(t, conn, "SELECT * FROM events.outbox_failures")
			if err := errors.Join(err, err2, err3, err4, err5); err != nil {
				t.Errorf("%s reads the outbox: %v, want no error", role, err)
				continue
			}
			if _, err := inspect.LookAround(ctx, conn, d, 1, 1); err != nil {
				t.Errorf("%s reads an event's neighbours: %v, want no error", role, err)
			}
			if _, err := inspect.Follow(ctx, conn, uuid.New()); !errors.Is(err, inspect.ErrNoAction) {
				t.Errorf("%s follows an unknown action: %v, want %v", role, err, inspect.ErrNoAction)
			}
		}
	})

	t.Run("the operator archives, redrives and discards, and can do nothing else", func(t *testing.T) {
		id := publish()
		exec(t, owner, fmt.Sprintf("UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE id IN (%d, %d)", id, publish()))
		found := func() []states.Part {
			return must(inspect.Find(ctx, operator, inspect.Filter{State: states.Dead, NewerThan: time.Hour}))(t)
		}
		if _, err := inspect.Show(ctx, operator, id); err != nil {
			t.Error(err)
		}
		if done, err := actions.Retry(ctx, operator, []states.Part{{Event: id}}, actions.Order{}); err != nil || done.Parts != 1 {
			t.Errorf("Retry = %+v, %v, want the one dead letter", done, err)
		}
		if n, err := actions.Discard(ctx, operator, found(), admin.CopyLines(io.Discard), actions.Order{}); err != nil || n == 0 {
			t.Errorf("Discard = %d, %v, want the dead letters", n, err)
		}
		exec(t, owner, fmt.Sprintf("UPDATE events.outbox SET retry_count = 10, next_retry_at = 'infinity' WHERE id = %d", publish()))
		if n, err := actions.Discard(ctx, operator, found(), admin.CopyTable(pgx.Identifier{"ops", "discarded"}), actions.Order{}); err != nil || n == 0 {
			t.Errorf("Discard into a table = %d, %v, want the new dead letter", n, err)
		}
		exec(t, owner, `INSERT INTO events.outbox OVERRIDING SYSTEM VALUE
			SELECT (jsonb_populate_record(NULL::events.outbox, event)).* FROM ops.discarded ORDER BY kept_at DESC LIMIT 1`)
		owed := publish()
		exec(t, owner, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail')")
		for _, subscriber := range []string{"crm", "mail"} {
			exec(t, owner, fmt.Sprintf(`INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward, retry_count, next_retry_at)
				SELECT id, '%s', aggregate_type, aggregate_id, false, 10, 'infinity' FROM events.outbox WHERE id = %d`, subscriber, owed))
		}
		exec(t, owner, fmt.Sprintf("UPDATE events.outbox SET published_at = now() WHERE id = %d", owed))
		// This onward row makes all events of the aggregate undelivered for the subscriber.
		exec(t, owner, `INSERT INTO events.outbox_owed (outbox_id, subscriber, aggregate_type, aggregate_id, onward)
			SELECT id, 'analytics', aggregate_type, aggregate_id, true FROM events.outbox ORDER BY id LIMIT 1`)
		if done, err := actions.Retry(ctx, operator, []states.Part{{Event: owed, Subscriber: "mail"}}, actions.Order{}); err != nil || done.Parts != 1 {
			t.Errorf("Retry = %+v, %v, want the one dead letter of mail", done, err)
		}
		if n, err := actions.Discard(ctx, operator, []states.Part{{Event: owed, Subscriber: "crm"}}, admin.CopyLines(io.Discard), actions.Order{}); err != nil || n != 1 {
			t.Errorf("Discard = %d, %v, want the one dead letter of crm", n, err)
		}
		retrying := publish()
		exec(t, owner, fmt.Sprintf("UPDATE events.outbox SET retry_count = 1, next_retry_at = now() WHERE id = %d", retrying))
		if n, err := actions.Pass(ctx, operator, []states.Part{{Event: retrying}}, actions.Order{}); err != nil || n.Parts != 1 {
			t.Errorf("Pass = %d, %v, want the one event in retry", n.Parts, err)
		}
		if n, err := actions.Pass(ctx, operator, []states.Part{{Event: publish(), Subscriber: "mail"}}, actions.Order{}); err != nil || n.Parts != 1 {
			t.Errorf("Pass = %d, %v, want the one pending event", n.Parts, err)
		}
		if _, err := actions.Resend(ctx, operator, []int64{owed}, "", actions.Order{}); err != nil {
			t.Error(err)
		}
		if _, err := actions.Pause(ctx, operator, "mail", actions.Order{}); err != nil {
			t.Error(err)
		}
		if err := actions.Resume(ctx, operator, "mail", actions.Order{}); err != nil {
			t.Error(err)
		}
		exec(t, owner, "INSERT INTO events.outbox_subscriber (name) VALUES ('late')")
		if _, err := actions.Replay(ctx, operator, "late", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)}); err != nil {
			t.Error(err)
		}
		if err := actions.Rename(ctx, operator, "late", "later"); err != nil {
			t.Error(err)
		}
		if err := actions.Forget(ctx, operator, "later"); err != nil {
			t.Error(err)
		}
		must(actions.RenameGroup(ctx, operator, "", "billing"))(t)
		must(actions.RenameGroup(ctx, operator, "billing", ""))(t)
		must(eventsdb.New(operator).LossOf(ctx, eventsdb.LossOfParams{Names: []string{"mail"}}))(t)
		if err := actions.ForgetGroup(ctx, operator, ""); err != nil {
			t.Error(err)
		}
		if _, err := migrations.Status(ctx, operator.Config()); err != nil {
			t.Error(err)
		}
		if n := value[int](t, operator, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'outbox_worker' AND query LIKE '%outbox%'"); n == 0 {
			t.Error("the operator does not see what the worker does")
		}
		hanging := connectAs(t, server, database, "outbox_publisher", "")
		if !value[bool](t, operator, fmt.Sprintf("SELECT pg_terminate_backend(%d)", hanging.PgConn().PID())) {
			t.Error("the operator cannot end a session")
		}
		if n := must(eventsdb.New(operator).ArchiveOldOutboxEvents(ctx, 0))(t); n != 0 {
			t.Errorf("archived %d events, want none: a subscriber has yet to get them", n)
		}
		exec(t, owner, "DELETE FROM events.outbox_owed")
		if n := must(eventsdb.New(operator).ArchiveOldOutboxEvents(ctx, 0))(t); n == 0 {
			t.Error("archived nothing, want the published events: they are no longer owed")
		}
		exec(t, owner, fmt.Sprintf("INSERT INTO events.outbox_attempt (outbox_id, subscriber, ended_at, took_us, error) VALUES (%d, 'mail', now(), 1, 'failed')", publish()))
		exec(t, operator, "DELETE FROM events.outbox")
		if n := value[int](t, owner, "SELECT count(*) FROM events.outbox_attempt"); n != 0 {
			t.Errorf("%d attempts are left, want none: they go with their events", n)
		}
		denied(t, operator,
			"UPDATE events.outbox SET published_at = now()",
			"UPDATE events.outbox SET payload = '{}'",
			"TRUNCATE events.outbox_owed",
			"INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', gen_random_uuid(), 'Placed', '{}')",
			"TRUNCATE events.outbox CASCADE",
		)
	})

	t.Run("the viewer reads, and can do nothing else", func(t *testing.T) {
		viewer := connectAs(t, server, database, "outbox_viewer", "")
		queries := eventsdb.New(viewer)
		id := publish()
		if _, err := queries.SchemaThere(ctx); err != nil {
			t.Error(err)
		}
		if _, err := queries.SchemaVersion(ctx); err != nil {
			t.Error(err)
		}
		if _, err := inspect.List(ctx, viewer, inspect.Filter{}, states.Page{Limit: 10}); err != nil {
			t.Error(err)
		}
		appeared := must(queries.AppearedEvents(ctx, eventsdb.AppearedEventsParams{FirstIds: []int64{id}, LastIds: []int64{id}, PageSize: 10}))(t)
		if shown := must(queries.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: appeared.Ids, MaxBytes: 1}))(t); len(shown) != 1 || shown[0].ID != id {
			t.Errorf("shown events = %+v, want only the new event %d", shown, id)
		}
		denied(t, viewer,
			"UPDATE events.outbox SET published_at = now()",
			"DELETE FROM events.outbox",
			"INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', gen_random_uuid(), 'Placed', '{}')",
			"SELECT 1 FROM events.outbox FOR UPDATE",
			"SELECT nextval('events.outbox_id_seq')",
		)
	})

	t.Run("the worker writes to the audit, the operator reads and writes, and copies stay", func(t *testing.T) {
		if err := audit.Check(ctx, worker, true, false); err != nil {
			t.Error(err)
		}
		if err := audit.Check(ctx, worker, true, true); !errors.Is(err, audit.ErrPrivileges) || !strings.HasSuffix(err.Error(), "GRANT SELECT ON audit.events TO outbox_worker ("+manual.URL+"roles.md#audit lists the grants)") {
			t.Error(err)
		}
		const stamp = "UPDATE events.outbox SET published_at = now() WHERE id = ANY ($1)"
		ids := []int64{publish()}
		must(worker.Exec(ctx, stamp, ids))(t)
		if err := pgx.BeginFunc(ctx, worker, func(tx pgx.Tx) error { return audit.Record(ctx, tx, ids) }); err != nil {
			t.Error(err)
		}
		if err := audit.Check(ctx, operator, true, true); err != nil {
			t.Error(err)
		}
		// Copy the events published so far, so that the next backfill finds exactly one.
		if _, err := auditfill.Run(ctx, operator, auditfill.Options{}); err != nil {
			t.Error(err)
		}
		ids = append(ids, publish())
		must(worker.Exec(ctx, stamp, ids))(t)
		if n, err := auditfill.Run(ctx, operator, auditfill.Options{}); err != nil || n != 1 {
			t.Errorf("Backfill = %d, %v, want the one event without a copy", n, err)
		}
		for _, conn := range []*pgx.Conn{worker, operator} {
			denied(t, conn, "UPDATE audit.events SET payload = '{}'", "DELETE FROM audit.events", "TRUNCATE audit.events")
		}
	})

	t.Run("the worker of a named group registers, settles and publishes", func(t *testing.T) {
		exec(t, owner, "TRUNCATE events.outbox, events.outbox_subscriber CASCADE")
		w := must(outbox.NewWorker(outbox.Config{DatabaseURL: server.URL(database) + "&user=outbox_worker", Group: "search"}))(t)
		err := w.Subscribe("Placed", "index", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return outbox.Permanent(io.EOF) }))
		if err != nil {
			t.Fatal(err)
		}
		err = w.Subscribe("Paid", "rank", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
		if err != nil {
			t.Fatal(err)
		}
		pgtest.Run(t, w)
		publish()
		exec(t, publisher, "SELECT events.publish('invoice', 1, 'Paid')")
		pgtest.Eventually(t, func() error {
			return owner.QueryRow(ctx, `SELECT FROM events.outbox paid, events.outbox dead, events.outbox_owed, pg_stat_activity
				WHERE paid.published_at IS NOT NULL AND dead.id = outbox_id AND dead.published_at IS NULL AND dead.retry_count = 10
				  AND application_name LIKE 'outbox/listener%' AND usename = 'outbox_worker'`).Scan()
		})
	})

	t.Run("the operator erases, with more grants", func(t *testing.T) {
		exec(t, publisher, "SELECT events.publish('customer', 7, 'Placed'), events.schedule('k', '2999-01-01', 'customer', 7, 'Reminded')")
		exec(t, owner, "UPDATE events.outbox SET published_at = now()", "INSERT INTO events.outbox_discarded SELECT id, to_jsonb(o) FROM events.outbox o")
		must(auditfill.Run(ctx, operator, auditfill.Options{Pause: -1}))(t)
		if _, err := admin.Erase(ctx, operator, "customer/7", admin.EraseOptions{}); err == nil || !strings.Contains(err.Error(), manual.URL+"roles.md#erasing ") {
			t.Errorf("Erase without the grants: %v, want an error that names the section Erasing", err)
		}
		exec(t, owner, documented["Erasing"])
		if e, err := admin.Erase(ctx, operator, "customer/7", admin.EraseOptions{}); err != nil || e.Rows() != 4 {
			t.Errorf("Erase with the grants = %+v, %v, want 4 rows", e, err)
		}
	})

	t.Run("the owner takes it all back, but for the schema that the administrator made", func(t *testing.T) {
		if err := migrations.DownAll(ctx, owner.Config()); err != nil {
			t.Fatal(err)
		}
		if n := value[int](t, owner, "SELECT count(*) FROM pg_class WHERE relnamespace = 'events'::regnamespace"); n != 0 {
			t.Errorf("%d relations are left, want none: the owner can remove the schema", n)
		}
	})
}

// TestRoleLimits checks the restrictions that docs/roles.md promises for each role. PUBLIC keeps
// PostgreSQL's default privileges here. The test searches the catalog, so it covers future objects.
func TestRoleLimits(t *testing.T) {
	t.Parallel()
	const database = "postgres"
	server := pgtest.Cluster(t)
	documented := documentedSQL(t)
	administrator := createRoles(t, server, database)
	owner := connectAs(t, server, database, "outbox_owner", "")
	if err := migrations.Up(t.Context(), owner.Config(), nil); err != nil {
		t.Fatal(err)
	}
	must(audit.Create(t.Context(), owner))(t)
	exec(t, owner, grants, documented["Publisher"], documented["Inbox"], documented["Audit"], documented["Erasing"])

	const ours = "relnamespace IN ('events'::regnamespace, 'audit'::regnamespace)"
	names := func(query, role string) []string {
		t.Helper()
		return value[[]string](t, administrator, "SELECT ARRAY("+query+" ORDER BY 1)", role)
	}
	triggerFunctions := value[[]string](t, administrator,
		"SELECT array_agg(oid::regprocedure::text) FROM pg_proc WHERE prosecdef AND prorettype = 'trigger'::regtype")
	for role, mayExecute := range map[string][]string{
		"outbox_publisher": {},
		"outbox_worker":    {"outbox_complete", "outbox_move_due", "outbox_record_endpoint"},
		"outbox_operator":  {},
		"outbox_viewer":    {},
	} {
		equal(t, "functions that "+role+" runs as the owner",
			names("SELECT proname::text FROM pg_proc WHERE prosecdef AND has_function_privilege($1, oid, 'EXECUTE')", role), mayExecute)
		equal(t, "tables that "+role+" may truncate or put a trigger on",
			names("SELECT relname::text FROM pg_class WHERE "+ours+" AND has_table_privilege($1, oid, 'TRUNCATE, TRIGGER')", role), []string{})
		conn := connectAs(t, server, database, role, "")
		exec(t, conn, "CREATE TEMP TABLE mine (id BIGINT)")
		for _, function := range triggerFunctions {
			denied(t, conn, "CREATE TRIGGER mine BEFORE DELETE ON mine FOR EACH ROW EXECUTE FUNCTION "+function)
		}
		denied(t, conn, "CREATE TABLE events.mine ()", "SELECT events.outbox_set_notify('off')")
	}

	equal(t, "tables and sequences that the viewer may change", names(`SELECT relname::text FROM pg_class WHERE `+ours+`
		AND CASE relkind WHEN 'S' THEN has_sequence_privilege($1, oid, 'USAGE, UPDATE')
			ELSE has_any_column_privilege($1, oid, 'INSERT, UPDATE') OR has_table_privilege($1, oid, 'DELETE') END`, "outbox_viewer"), []string{})
	denied(t, connectAs(t, server, database, "outbox_viewer", ""),
		"SELECT events.publish('order', 1, 'Placed')",
		"SELECT events.schedule('key', now(), 'order', 1, 'Placed')",
		"SELECT events.cancel('key')",
		"SELECT events.outbox_move_due()",
		"SELECT events.outbox_complete(1, 'mail')",
	)
	equal(t, "payloads that the publisher may read", names(`SELECT relname || '.' || attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
		WHERE `+ours+` AND atttypid = 'jsonb'::regtype AND has_column_privilege($1, c.oid, attnum, 'SELECT')`, "outbox_publisher"), []string{})
}

// A security review relies on the list in docs/roles.md.
func TestDocumentedSecurityDefiners(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	must(audit.Create(t.Context(), db.Pool))(t)
	page := string(must(os.ReadFile("../docs/roles.md"))(t))
	_, table, _ := strings.Cut(page, "| function in `events` |")
	table, _, _ = strings.Cut(table, "\n\n")
	listed := regexp.MustCompile(`outbox_\w+`).FindAllString(table, -1)
	slices.Sort(listed)
	equal(t, "the page's SECURITY DEFINER functions", listed,
		value[[]string](t, db.Pool, "SELECT array_agg(proname::text ORDER BY proname) FROM pg_proc WHERE prosecdef"))
}

// queriesOfWorkers returns the generated queries that the worker's packages refer to.
func queriesOfWorkers(t *testing.T) map[string]string {
	t.Helper()
	read := func(folders ...string) string {
		var text strings.Builder
		for _, folder := range folders {
			for _, file := range must(filepath.Glob(folder + "/*.go"))(t) {
				if !strings.HasSuffix(file, "_test.go") {
					text.Write(must(os.ReadFile(file))(t))
				}
			}
		}
		return text.String()
	}
	code := read("../poller", "../poller/*/*", "../listener", "../internal/group/roster", "../internal/group/history", "../internal/worker/scheduled", "../internal/worker/preflight", "../internal/pg/pgsession")
	found := map[string]string{"MarkPublished": eventsdb.MarkPublished, "MarkRetry": eventsdb.MarkRetry, "FetchUnpublishedBatch": eventsdb.FetchUnpublishedBatch, "ForgetReceived": eventsdb.ForgetReceived}
	for _, q := range regexp.MustCompile("(?s)const (\\w+) = `(.*?)\n`").FindAllStringSubmatch(read("../internal/pg/eventsdb"), -1) {
		if regexp.MustCompile(`\.` + q[1] + `\b`).MatchString(code) {
			found[q[1]] = q[2]
		}
	}
	if len(found) < 40 {
		t.Fatalf("only %d queries were found", len(found))
	}
	return found
}

func TestDocumentedGrantsForTakeover(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	grant := strings.ReplaceAll(documentedSQL(t)["Replicas with different logins"], "outbox_worker", "{team}")
	a, b := db.AsReplicas(t, pgtest.Logins{SQL: grant})
	logins := []string{value[string](t, a.Connect(t), "SELECT user::text"), value[string](t, b.Connect(t), "SELECT user::text")}
	pairs := must(eventsdb.New(db.Pool).SessionAccess(t.Context(), eventsdb.SessionAccessParams{Roles: logins, Logins: logins}))(t)
	if len(pairs) != 4 {
		t.Fatalf("pairs = %+v, want 4", pairs)
	}
	for _, pair := range pairs {
		if !pair.Sees || !pair.Terminates {
			t.Errorf("access after %s = %+v, want all that a takeover needs", grant, pair)
		}
	}
}
