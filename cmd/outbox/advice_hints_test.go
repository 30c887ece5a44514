//go:build unix

package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/migrations"
)

var quotedCommand = regexp.MustCompile("`(outbox [^`]*)`")

// hintOf runs a command line, and returns the first command that its output quotes.
func (d *drill) hintOf(line string) string {
	d.t.Helper()
	o := advises(d.t, d.db, line)
	found := quotedCommand.FindStringSubmatch(o.stdout + o.stderr)
	if found == nil {
		d.t.Fatalf("%s has no hint: %+v", line, o)
	}
	return found[1]
}

// A hint that promises an answer gives it.
func TestAdviceAnswers(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.db.Exec(t, `SELECT events.publish(t, $1::uuid, 'Paid') FROM unnest('{cart,user}'::text[]) t`, invoice)
	d.db.Exec(t, `UPDATE events.outbox SET published_at = now();
		INSERT INTO events.outbox_subscriber (name) VALUES ('-mail');
		SELECT events.publish('order', 1, 'Late') FROM generate_series(1, 2);
		UPDATE events.outbox SET retry_count = 1, last_error = 'timeout', next_retry_at = '2100-01-01' WHERE id = 4713;
		SELECT events.schedule('reminder', now(), 'order', 1, 'Due', '0')`)
	for line, want := range map[string][]string{
		"events show " + invoice:                       {"cart/", "user/"},
		"events show " + strings.ToUpper(invoice):      {"cart/", "user/"},
		"events show user/" + invoice:                  {"user/"},
		"erase --aggregate " + invoice:                 {"cart/", "user/"},
		"events show 4714":                             {"timeout"},
		"scheduled cancel":                             {"reminder"},
		"group forget-standby '' --type Paid":          {"-mail"},
		"pause -- -mail":                               {"-mail"},
		"run":                                          {"kafka"},
		"run --once --sink discard --archive-at 04:00": {"deleted 0 events"},
	} {
		d.follow(d.hintOf(line), want...)
	}
	eventually(t, d.db, 0, "SELECT count(paused_at) FROM events.outbox_subscriber")
}

// A command that has failed succeeds once its hint is followed.
func TestAdviceCuresItsError(t *testing.T) {
	t.Parallel()
	const run = "run --once --group billing --sink discard"
	for name, tt := range map[string]struct{ sql, line string }{
		"list without a schema":    {"DROP SCHEMA events CASCADE", "events list"},
		"publish without a schema": {"DROP SCHEMA events CASCADE", "publish --aggregate-type a --aggregate-id 1 --type T --data {}"},
		"notify without a schema":  {"DROP SCHEMA events CASCADE", "migrate notify"},
		"no trigger":               {"DROP TRIGGER outbox_notify ON events.outbox", "migrate notify"},
		"no namespace":             {"DELETE FROM events.outbox_meta", run},
		"protect without metadata": {"DELETE FROM events.outbox_meta", "protect --off"},
		"lost group":               {"DELETE FROM events.outbox_group", "group rename billing shop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, pgtest.Database(t))
			advises(t, d.db, run)
			d.db.Exec(t, tt.sql)
			if o := advises(t, d.db, tt.line); o.code == cli.ExitOK {
				t.Fatalf("no error: %+v", o)
			}
			d.follow(d.hintOf(tt.line))
			d.follow("outbox " + tt.line)
		})
	}
}

// blockedForThree fails the events 4711 and 4712 of one aggregate. The first is dead for audit.
const blockedForThree = `INSERT INTO events.outbox_subscriber (name) VALUES ('audit'), ('ledger'), ('mail');
	SELECT events.publish('order', 1, 'Paid') FROM generate_series(1, 2);
	UPDATE events.outbox SET published_at = now();
	INSERT INTO events.outbox_owed SELECT id, name, aggregate_type, aggregate_id, false, 1, 'no',
		CASE WHEN id = 4712 OR name = 'audit' THEN 'infinity'::timestamptz ELSE '2100-01-01' END
	FROM events.outbox, events.outbox_subscriber`

func TestAdviceRetriesOnlyTheBlocker(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{"": "ledger mail", " --subscriber mail": "mail"} {
		d := newDrill(t, pgtest.Database(t))
		d.db.Exec(t, blockedForThree)
		d.follow(d.hintOf("dead retry 4712 --yes" + flags))
		got := query[string](t, d.db, `SELECT string_agg(subscriber, ' ' ORDER BY subscriber) FROM events.outbox_owed
			WHERE outbox_id = 4711 AND next_retry_at <= now()`)
		if got != want {
			t.Errorf("%q: retried for %s, want %s", flags, got, want)
		}
	}
}

// A line break before --subscriber would leave a command that affects all subscribers.
func TestAdviceOfShowOnANarrowTerminal(t *testing.T) {
	t.Parallel()
	const failures = `SELECT string_agg(subscriber, ' ' ORDER BY subscriber) FROM events.outbox_owed
		WHERE outbox_id = $1 AND next_retry_at = $2::text::timestamptz`
	for _, tt := range []struct{ verb, id, due, left string }{
		{"retry", "4712", "infinity", "ledger mail"},
		{"discard", "4712", "infinity", "ledger mail"},
		{"pass", "4711", "2100-01-01", "mail"},
	} {
		d := newDrill(t, pgtest.Database(t))
		d.db.Exec(t, blockedForThree+"; SELECT events.publish('order', 1, 'Held')")
		shown := onTerminal(t, d.db, 45, "events", "show", tt.id)
		d.follow(regexp.MustCompile("outbox events " + tt.verb + ".*").FindString(shown))
		if left := query[string](t, d.db, "SELECT coalesce(("+failures+"), '')", tt.id, tt.due); left != tt.left {
			t.Errorf("%s leaves the failures of %q, want %q", tt.verb, left, tt.left)
		}
	}
}

func TestAdviceOnATypeWithoutASubscriber(t *testing.T) {
	t.Parallel()
	const ignore = "--sink ignored=discard --sink-types ignored=TYPE"
	for _, group := range []string{"", " --group billing"} {
		d := newDrill(t, pgtest.Database(t))
		run := "outbox run --once --sink mail=discard --sink-types mail=Paid" + group
		d.db.Exec(t, "SELECT events.publish('order', 1, 'Created'), events.publish('order', 2, 'Misspelt')")
		d.follow(run)

		want := []string{"in any group", "handler that returns nil", ignore, "!retries or discards"}
		advises(t, d.db, "status", want...)
		advises(t, d.db, "events show 4711", want...)
		advises(t, d.db, "events list --type Created", "4711") // as the alert advises
		d.pageHas("/", want...)
		d.pageHas("/event?id=4711", want...)

		d.db.Exec(t, "SELECT events.publish('order', 3, 'Created')")
		d.follow(run + " " + strings.Replace(ignore, "TYPE", "Created", 1))
		advises(t, d.db, "dead list", "Misspelt", "!Created")
	}
}

func (d *drill) pageHas(path string, texts ...string) (page string) {
	d.t.Helper()
	page, err := d.page(path)
	if err == nil {
		err = hasTexts(path, page, texts, "")
	}
	if err != nil {
		d.t.Errorf("%v\n%s", err, page)
	}
	return page
}

func TestAdviceOnTheFirstDay(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	advises(t, d.db, "status", "outbox run --group NAME --sink URL or start your service")
	d.pageHas("/", "outbox run --group relay --sink https://", "or start your service")

	startWorker(t, d.db, "--group", "relay", "--sink", d.mail.url)
	page := d.pageHas("/", "becomes a dead letter", "!start your service")
	d.follow(regexp.MustCompile(`outbox publish [^}]*}'`).FindString(page))
	eventually(t, d.db, 1, "SELECT count(published_at) FROM events.outbox")
}

func TestAdviceUpgrades(t *testing.T) {
	t.Parallel()
	own := newDrill(t, pgtest.Database(t))
	own.follow("outbox migrate down")
	const run = "run --once --group billing --sink discard"
	own.follow(own.hintOf(run))
	own.follow("outbox " + run)

	for _, line := range []string{run, "migrate up"} {
		foreign := &drill{walkthrough: &walkthrough{t: t, db: pgtest.EmptyDatabase(t)}}
		apply := func(command string) {
			foreign.db.Exec(t, advises(t, foreign.db, strings.TrimPrefix(command, "outbox ")).stdout)
		}
		apply(fmt.Sprint("migrate sql --to ", migrations.Latest-1))
		apply(foreign.hintOf(line))
		advises(t, foreign.db, run+" --log-level error").succeeds(t)
	}
}

// A complaint about the names of groups and subscribers ends once its hint is followed.
func TestAdviceOnNames(t *testing.T) {
	t.Parallel()
	const (
		mail = "run --once --sink mail=discard --group="
		post = "run --once --sink post=discard --sink-unrelated-subscriber post=mail --group="
	)
	for name, tt := range map[string]struct {
		before           []string
		line, hint, args string
	}{
		"renamed subscriber": {[]string{mail + "shop"}, post + "shop", "subscriber rename", "shop/mail shop/post"},
		"removed subscriber": {[]string{mail + "shop"}, post + "shop", "subscriber forget", "shop/mail"},
		"renamed group":      {[]string{mail + "shop"}, mail + "store", "group rename", "shop store"},
		"merged groups":      {[]string{mail + "shop", post + "store"}, "group rename shop store --yes", "subscriber rename", "shop/mail shop/post"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDrill(t, pgtest.Database(t))
			for _, line := range tt.before {
				d.follow("outbox " + line)
				d.workersGone()
			}
			advises(t, d.db, tt.line, "`outbox "+tt.hint)
			d.workersGone()
			d.follow("outbox " + tt.hint + " " + tt.args)
			d.workersGone()
			if o := advises(t, d.db, tt.line, "!`outbox "+tt.hint); o.code != cli.ExitOK {
				t.Errorf("%+v", o)
			}
		})
	}
}

// workersGone waits until the server has ended the sessions of workers that have exited.
func (d *drill) workersGone() {
	d.t.Helper()
	eventually(d.t, d.db, 0, `SELECT count(*) FROM pg_stat_activity
		WHERE datname = current_database() AND application_name LIKE 'outbox/%'`)
}

func TestAdviceOfAnAdoption(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	db.Exec(t, "CREATE SCHEMA events;"+manualPage(t, "migrations/testdata/specification.sql"))
	d := newDrill(t, db)
	insert(t, db, 3)
	db.Exec(t, `UPDATE events.outbox SET published_at = now() WHERE id = 4711;
		UPDATE events.outbox SET retry_count = 10, last_error = 'given up' WHERE id = 4712`)
	var output strings.Builder
	for _, hint := range quotedCommand.FindAllStringSubmatch(d.shell("outbox migrate up"), -1) {
		output.WriteString(d.shell(strings.Replace(hint[1], "NAME", "pilot --once --sink stdout", 1)))
	}
	err := hasTexts("the hints", output.String(), []string{"given up", `"outboxid":"4713"`}, "")
	if err != nil {
		t.Error(err, &output)
	}
	advises(t, db, "subscriber list", "pilot/stdout", "!own-poller")
}

func TestAdviceOfAlertsAndDashboards(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.follow("outbox run --once --group billing --sink discard")
	d.db.Exec(t, blockedForThree+"; SELECT events.schedule('late', now() - interval '1 day', 'order', 1, 'Paid', '0')")
	d.db.Exec(t, "UPDATE events.outbox_scheduled SET scheduled_at = due_at")
	labels := strings.NewReplacer("{{ $labels.subscriber }}", "mail", "NAME", "mail", "{{ $labels.event_type }}", "Paid", "ID", "4711")
	text := manualPage(t, "deploy/prometheus/alerts.yaml") + manualPage(t, "deploy/grafana/outbox.json")
	hints := regexp.MustCompile(`: (outbox \w+ (?:list|show).*?)\.?"`).FindAllStringSubmatch(text, -1)
	if len(hints) == 0 {
		t.Fatal("found no command")
	}
	for _, hint := range hints {
		want := "Paid"
		if strings.Contains(hint[1], "group") {
			want = "billing"
		}
		d.follow(labels.Replace(hint[1]), want)
	}
}
