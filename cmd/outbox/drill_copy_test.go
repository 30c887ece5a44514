//go:build unix

package main

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// onEndpoint returns a database with production's declaration, on an endpoint. Both can be empty.
func onEndpoint(t *testing.T, production, server string) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	db.Exec(t, "UPDATE events.outbox_meta SET production_endpoint = NULLIF($1, '')", production)
	db.SetDefaults(t, "neon.endpoint_id = '"+server+"'")
	return db
}

func TestChecksNameTheProtection(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		production, server string
		says               []string
		dryRun             int
	}{
		"not on Neon":   {"", "", []string{"!protect", "!production"}, cli.ExitOK},
		"no worker yet": {"", "ep-a", []string{"!protect", "!production"}, cli.ExitOK},
		"production":    {"ep-a", "ep-a", []string{`"ep-a" is the protected production`}, cli.ExitOK},
		"a branch":      {"ep-a", "ep-b", []string{"copy of production", `"ep-b"`, "deletes", `still connect to "ep-a"`, "preview", "!--off", "!as soon as", "!would deliver"}, cli.ExitFailure},
		"outside Neon":  {"ep-a", "", []string{"copy of production", "not on Neon", "outbox protect", "!--off", "deletes"}, cli.ExitFailure},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, db := onEndpoint(t, c.production, c.server).AsWorker(t)
			for line, code := range map[string]int{
				"run --dry-run --group billing --sink discard": c.dryRun,
				"status": cli.ExitOK,
				"doctor": cli.ExitFailure, // No worker runs.
			} {
				o := outboxOn(t, db, strings.Fields(line)...)
				said := words.SingleSpaced(strings.ReplaceAll(o.stdout+o.stderr, db.Name, ""))
				err := hasTexts(line, said, c.says, "")
				if err != nil || o.code != code {
					t.Errorf("%s: got %+v, want the exit code %d; %v", line, o, code, err)
				}
			}
		})
	}
}

func TestStatusNeedsNoGrantForTheProtection(t *testing.T) {
	t.Parallel()
	db := onEndpoint(t, "ep-a", "ep-a")
	role, as := db.AsWorker(t)
	db.Exec(t, "REVOKE ALL ON events.outbox_meta FROM "+role)
	got := outboxOn(t, as, "status").succeeds(t).stdout
	if strings.Contains(got, "protected") {
		t.Errorf("got %s, want no claim about the protection", got)
	}
}

func TestDrillCopyOfProduction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		delivered string
		remedy    int
	}{
		"production has moved": {"1 2", 0},
		"a branch":             {"2", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, onEndpoint(t, "ep-a", "ep-b"))
			d.publishLate(1)
			d.worker = start(t, d.db, nil, "run", "--group", "billing", "--sink", "mail="+d.mail.url)
			v := d.observe(expectedTexts{all: []string{"copy of production", "!estart"}, status: []string{"waits in a copy"}})

			d.db.Pool.Reset()
			command := d.remedies(v, status.ProblemWorker)[c.remedy].Command
			d.follow(strings.Replace(command, "URL", words.Shell(d.url)+" --confirm "+d.db.Name, 1))
			d.publish(2)
			d.ended("copy of production")
			d.delivered(c.delivered)
		})
	}
}

// sessionInCopy describes a service's session in a database that is to be reset.
type sessionInCopy struct {
	production, sql      string
	busy, hidden, resets bool
}

func TestResetCopyBesideSessions(t *testing.T) {
	t.Parallel()
	// Most cases only wait while the command watches the session for six seconds. With t.Parallel,
	// each would keep another test from running meanwhile.
	var cases sync.WaitGroup
	defer cases.Wait()
	for name, c := range map[string]sessionInCopy{
		"idle":                      {production: "ep-a", sql: "SELECT", resets: true},
		"idle, of another role":     {production: "ep-a", sql: "SELECT", hidden: true, resets: true},
		"idle, without protect":     {sql: "SELECT"},
		"in a transaction":          {production: "ep-a", sql: "BEGIN"},
		"in another's transaction":  {production: "ep-a", sql: "BEGIN", hidden: true},
		"a production that is used": {production: "ep-a", sql: "SELECT", busy: true},
	} {
		cases.Go(func() { t.Run(name, c.check) })
	}
}

func (c sessionInCopy) check(t *testing.T) {
	db := onEndpoint(t, c.production, "ep-b")
	as := db
	if c.hidden {
		var role string
		role, as = db.AsWorker(t)
		db.Exec(t, "GRANT ALL ON ALL TABLES IN SCHEMA events TO "+role)
		as.Pool.Reset()
	}
	db.Pool.Reset()
	service := db.At(db.PgBouncers(t, 3).URL).Connect(t)
	_, err := service.Exec(t.Context(), c.sql)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	serving.Go(func() {
		for c.busy && ctx.Err() == nil {
			_, _ = service.Exec(t.Context(), c.sql)
			_ = pause.For(ctx, 50*time.Millisecond) // the pace of its requests
		}
	})

	reset := func(name string) outcome {
		return execute(t, "", nil, "reset-copy", "--database-url", as.URL, "--confirm", name)
	}
	if !c.resets {
		reset(db.Name).fails(t, cli.ExitFailure, "may be production", "nothing was changed")
		return
	}
	reset("").fails(t, cli.ExitUsage, `"ep-b"`, "outbox protect", "preview")
	reset(db.Name).succeeds(t)
}
