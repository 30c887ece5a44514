//go:build unix

package main

import (
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

func TestDrillReadOnly(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for subject, object := range map[string]string{
		"The server":   "SYSTEM",
		"The database": "DATABASE {database}",
		"Role":         "ROLE {role} IN DATABASE {database}",
	} {
		t.Run(subject, func(t *testing.T) {
			t.Parallel()
			var d *drill
			if object == "SYSTEM" {
				d = newDrill(t, pgtest.DatabaseOn(t, pgtest.Cluster(t)))
			} else {
				d = newDrill(t, pgtest.Database(t))
			}
			role, worker := d.db.AsWorker(t)
			d.startWorker(worker)
			d.addBystanders()
			d.db.Exec(t, "ALTER "+strings.NewReplacer("{role}", role, "{database}", d.db.Name).Replace(object)+" SET default_transaction_read_only = on")
			d.db.Exec(t, "SELECT pg_reload_conf()")
			d.db.Exec(t, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1 AND application_name = 'outbox/pool'", role)
			eventually(t, d.db, object == "SYSTEM", "SELECT source = 'configuration file' FROM pg_settings WHERE name = 'default_transaction_read_only'")
			d.session("shop", "BEGIN READ WRITE; SELECT events.publish('order', 42, 'InvoicePaid', '1'); COMMIT")
			cause := []string{subject, "is read-only", "Do not restart"}
			v := d.observe(expectedTexts{all: cause, ready: append(cause, "cannot be marked")})

			d.follow(d.remedies(v, status.ProblemReadOnly)[0].Command)
			d.ended("read-only")
			d.delivered("1")
			d.keptItsSession()
		})
	}
}

func TestReadOnlyViewerIsNoIncident(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, viewer := db.AsRole(t)
	db.Exec(t, "GRANT pg_read_all_data TO "+role+"; ALTER ROLE "+role+" SET default_transaction_read_only = on")
	startWorker(t, db, "--sink", "discard")
	advises(t, viewer, "status", "Ready for the first event", "!read-only")
}

func TestDrillNoFreeConnection(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, scope := range []string{"server", "database", "role"} {
		t.Run(scope, func(t *testing.T) {
			t.Parallel()
			// The tools of a drill connect at once, so they need more than the usual reserve.
			server := pgtest.Cluster(t, func(o *temppg.Options) {
				o.Settings = map[string]string{"max_connections": "50", "superuser_reserved_connections": "15"}
			})
			d := newDrill(t, pgtest.DatabaseOn(t, server))
			role, app := d.db.AsWorker(t)
			d.startWorker(app)
			d.addBystanders()
			// Each limit is exceeded by some connections, so that it stays reached if one closes.
			switch scope {
			case "server":
				leakConnections(t, app.URL, 50)
				leakConnections(t, d.db.URL, 2)
			case "database":
				leakConnections(t, app.URL, 10)
				d.db.Exec(t, "ALTER DATABASE "+d.db.Name+" CONNECTION LIMIT 10")
			case "role":
				leakConnections(t, app.URL, 10)
				d.db.Exec(t, "ALTER ROLE "+role+" CONNECTION LIMIT 10")
			}

			d.url = app.URL
			advice := []string{"`outbox doctor` as a superuser"}
			d.observe(expectedTexts{
				all:     []string{"has no connection left", "!is it running"},
				status:  advice,
				doctor:  advice,
				console: []string{"outbox doctor as a superuser", "!`outbox"},
			})
			d.url = d.db.URL
			v := d.observe(expectedTexts{all: []string{"The " + scope, "has no connection left", "of them by leaky (user " + role}})

			d.follow(d.doctorsRemedy(v, "server"))
			d.url = app.URL
			d.ended("no connection left")
			d.publish(1)
			d.delivered("1")
			d.keptItsSession()
		})
	}
}

// An operator who has the last connection learns that nobody else can connect.
func TestLastConnectionShowsTheLimit(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	role, app := db.AsWorker(t)
	db.Exec(t, "ALTER ROLE "+role+" CONNECTION LIMIT 3")
	leakConnections(t, app.URL, 2)
	advises(t, app, "status", "3 of 3 connections are in use, 2 of them by leaky").succeeds(t)
}

// leakConnections opens n connections, or as many as the server allows.
func leakConnections(t *testing.T, url string, n int) {
	t.Helper()
	for range n {
		conn, err := pgx.Connect(t.Context(), url+"&application_name=leaky")
		if errtext.SQLState(err) == errtext.TooManyConnections {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { database.Close(t.Context(), conn) })
	}
}

// After a failover, the database's name leads to a standby.
func TestDrillStandby(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	primary := pgtest.Cluster(t)
	standby := pgtest.Standby(t, primary)
	d := newDrill(t, pgtest.DatabaseOn(t, primary))
	name := d.db.Proxy(t)
	d.url = d.db.Through(t, name)
	d.startWorker(d.db.At(d.url), "--group", "shop")
	d.addBystanders()
	config, err := pgconn.ParseConfig(standby.URL(d.db.Name))
	if err != nil {
		t.Fatal(err)
	}
	name.Redirect(pgconn.NetworkAddress(config.Host, config.Port))
	name.Cut()
	name.Heal()
	d.publishLate(1)
	v := d.observe(expectedTexts{
		all:   []string{"is a standby", "primary", "!down", "!nobody", "!is stuck"},
		ready: []string{"not ready", "is a standby"},
	})

	// The advice is an option for an address with several hosts.
	option := regexp.MustCompile(`add (\w+=[\w-]+)`).FindStringSubmatch(v.report.Summary)[1]
	if !strings.Contains(v.doctor, option) {
		t.Errorf("doctor does not advise %s", option)
	}
	d.url = strings.Replace(d.url, name.Addr(), name.Addr()+","+d.db.Proxy(t).Addr(), 1) + "&" + option
	d.follow("outbox status", "Group shop is down")
	d.stopWorker()
	d.startWorker(d.db.At(d.url), "--group", "shop")
	d.ended("standby")
	d.delivered("1")
}

func TestDrillInvalidIndex(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for name, tt := range map[string]struct{ statement, index, kept string }{
		"index": {"REINDEX INDEX CONCURRENTLY events.outbox_unpublished_idx", "outbox_unpublished_idx_ccnew is invalid", ""},
		"table": {"REINDEX TABLE CONCURRENTLY events.outbox", "more are invalid", ""},
		"new":   {`CREATE INDEX CONCURRENTLY "z;Mine" ON events.outbox (retry_count)`, `events."z;Mine" is invalid`, " z;Mine"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startDrill(t)
			const indexes = `SELECT string_agg(indexname, ' ' ORDER BY indexname) FROM pg_indexes WHERE schemaname = 'events'`
			before := query[string](t, d.db, indexes)
			report := d.session("report", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
			builder := d.session("upkeep", "SELECT")
			pid := builder.PgConn().PID()
			var building sync.WaitGroup
			building.Go(func() { _, _ = builder.Exec(t.Context(), tt.statement) })
			t.Cleanup(building.Wait)
			eventually(t, d.db, 1, "SELECT count(*) FROM pg_stat_progress_create_index WHERE pid = $1 AND phase = 'waiting for old snapshots'", pid)
			// A build that is under way is no incident.
			advises(t, d.db, "status", "!invalid", "!locked")
			d.db.Exec(t, "SELECT pg_cancel_backend($1)", pid)
			building.Wait()
			database.Close(t.Context(), report)
			v := d.observe(expectedTexts{all: []string{tt.index}})

			d.follow(d.remedies(v, status.ProblemInvalidIndex)[0].Command)
			d.ended(tt.index)
			eventually(t, d.db, before+tt.kept, indexes)
			eventually(t, d.db, 0, "SELECT count(*) FROM pg_index WHERE NOT indisvalid")
		})
	}
}

func TestDrillFailingAudit(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	const refuse = `ALTER TABLE audit.events ADD CONSTRAINT "Broken" CHECK (false) NOT VALID`
	for name, tt := range map[string]struct {
		sql, cause string
		args       []string
	}{
		"constraint":    {sql: refuse, cause: `violates check constraint "Broken"`},
		"unnamed group": {sql: refuse, cause: `violates check constraint "Broken"`, args: []string{inUnnamedGroup}},
		"privilege":     {sql: "REVOKE INSERT ON audit.events FROM {role}", cause: "permission denied"},
		"table":         {sql: "DROP TABLE audit.events", cause: "does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, pgtest.Database(t))
			role, worker := d.db.AsWorker(t)
			d.db.Exec(t, "ALTER DEFAULT PRIVILEGES GRANT INSERT ON TABLES TO "+role)
			outboxOn(t, d.db, "audit", "create").succeeds(t)
			d.db.Exec(t, "GRANT USAGE ON SCHEMA audit TO "+role)
			d.startWorker(worker, append(tt.args, "--audit")...)
			d.addBystanders()
			d.db.Exec(t, strings.ReplaceAll(tt.sql, "{role}", role))
			d.publishLate(1)
			v := d.observe(expectedTexts{
				all:   []string{"because the audit fails", tt.cause, "Do not restart", "!is stuck", "!may be slow", "!pg_terminate_backend"},
				ready: []string{"audit.events", tt.cause},
			})

			d.follow(d.remedies(v, status.ProblemMarks)[0].Command)
			d.ended("cannot mark")
			d.delivered("1")
			d.keptItsSession()
			eventually(t, d.db, 1, "SELECT count(*) FROM audit.events WHERE event_type = 'InvoicePaid'")
		})
	}
}

func TestDrillMissingPrivilege(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	role, worker := d.db.AsWorker(t)
	d.startWorker(worker)
	d.addBystanders()
	d.db.Exec(t, "REVOKE UPDATE ON events.outbox FROM "+role)
	d.publishLate(1)
	v := d.observe(expectedTexts{
		all:   []string{"cannot mark events", "permission denied", "Do not restart", "connect as its role", "!is stuck"},
		ready: []string{"permission denied"},
	})

	command := d.remedies(v, status.ProblemMarks)[0].Command
	v.findings = doctorFindings(t, outboxOn(t, worker, arguments(strings.TrimPrefix(command, "outbox ")+" -o json")...))
	d.follow(d.doctorsRemedy(v, "privileges"))
	d.ended("cannot mark")
	d.delivered("1")
	d.keptItsSession()
}
