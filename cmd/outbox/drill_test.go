//go:build unix

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/cmd/outbox/internal/doctor"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	statuscmd "github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/group/presence"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// drill rehearses an incident of the runbook on a real server:
//
//  1. The test causes the incident.
//  2. [drill.observe] reads status, doctor, /readyz and the console, and compares them.
//  3. [drill.follow] runs the command that they have printed, in a shell or in psql.
//  4. [drill.ended] checks that the incident is over, and that the bystanders are untouched.
//
// The tools connect with the walkthrough's url.
type drill struct {
	*walkthrough
	mail   *endpoint // the receiver of the sink "mail"
	worker *running
	probe  string // the URL of the worker's /readyz; empty: no worker runs

	bystander *pgx.Conn // an open transaction that has nothing to do with the incident
	untouched string    // the result of bystanders before the incident

	closing sync.WaitGroup // the pools of consoles
}

func newDrill(t *testing.T, db *pgtest.DB) *drill {
	t.Helper()
	d := &drill{walkthrough: newWalkthrough(t, db), mail: newEndpoint(t, http.StatusOK)}
	t.Cleanup(d.closing.Wait)
	return d
}

// startDrill starts a worker with the sink "mail" on a new database, and adds the bystanders.
func startDrill(t *testing.T, workerArgs ...string) *drill {
	t.Helper()
	d := newDrill(t, pgtest.Database(t))
	d.startWorker(d.db, workerArgs...)
	d.addBystanders()
	return d
}

// startWorker starts the worker whose /readyz is read. It connects with the URL of as.
func (d *drill) startWorker(as *pgtest.DB, args ...string) {
	d.t.Helper()
	d.worker = startWorker(d.t, as, slices.Concat(args, []string{"--sink", "mail=" + d.mail.url, "--admin-addr", "127.0.0.1:0"})...)
	d.probe = probeIn(d.worker.stderr.String())
}

var listeningAddress = regexp.MustCompile(`"address":"([^"]+)"`)

// probeIn returns the URL of /readyz from a worker's log.
func probeIn(log string) string {
	return "http://" + listeningAddress.FindStringSubmatch(log)[1] + "/readyz"
}

func (d *drill) stopWorker() {
	d.t.Helper()
	d.worker.stop()
	d.worker.ends(d.t)
	d.probe = ""
}

// bystanders is a query for the objects that no remedy may change: failed events of the type
// Bystander, a scheduled event, and a valid user index.
const bystanders = `SELECT concat_ws(E'\n',
	(SELECT string_agg(concat_ws(' ', o.id, o.retry_count, o.next_retry_at, w.subscriber, w.retry_count, w.next_retry_at), ', ' ORDER BY o.id, w.subscriber)
	 FROM events.outbox o LEFT JOIN events.outbox_owed w ON w.outbox_id = o.id WHERE o.event_type = 'Bystander'),
	(SELECT due_at FROM events.outbox_scheduled WHERE key = 'bystander'),
	(SELECT relfilenode FROM pg_class WHERE relname = 'bystander_idx'))`

// addBystanders makes event 4711 a dead letter of the sink "mail", and adds the other [bystanders].
func (d *drill) addBystanders() {
	d.t.Helper()
	d.db.Exec(d.t, `CREATE INDEX bystander_idx ON events.outbox (occurred_at);
		SELECT events.schedule('bystander', now() + interval '1 day', 'bystander', 1, 'Bystander', '0')`)
	d.mail.status.Store(http.StatusUnprocessableEntity)
	d.db.Exec(d.t, "SELECT events.publish('bystander', 1, 'Bystander', '0')")
	eventually(d.t, d.db, true, "SELECT EXISTS (SELECT FROM events.outbox_failures WHERE event_type = 'Bystander' AND dead)")
	// The incident must not begin before the last write to the event's row.
	eventually(d.t, d.db, 1, "SELECT num_nonnulls(published_at, next_retry_at) FROM events.outbox WHERE event_type = 'Bystander'")
	d.mail.status.Store(http.StatusOK)
	d.untouched = query[string](d.t, d.db, bystanders)
	d.bystander = d.session("bystander", "BEGIN; SELECT 1")
}

// session opens a session with a name, and runs some statements in it.
func (d *drill) session(name, sql string) *pgx.Conn {
	d.t.Helper()
	conn := d.db.Connect(d.t)
	for _, statements := range []string{"SET application_name = " + words.SQLLiteral(name), sql} {
		if _, err := conn.Exec(d.t.Context(), statements); err != nil {
			d.t.Fatal(err)
		}
	}
	return conn
}

// expectedTexts lists the texts that each tool must show. A text that begins with "!" must be
// absent. A tool without expected texts must show its disclaimer that it cannot see everything.
type expectedTexts struct {
	all                            []string // for status, doctor and the console
	status, doctor, ready, console []string
}

// toolOutputs holds the output of status, doctor, /readyz and the console.
type toolOutputs struct {
	status, doctor, console string // as text, with single spaces
	report                  struct {
		Verdict  status.Verdict
		Headline string
		Summary  string
		Problems []statuscmd.ProblemJSON
	}
	findings []doctor.Finding
	ready    struct {
		Status, Reason, Unchecked string
		Degraded                  bool
	}
}

// observe waits until the tools show the wanted texts, and agree with one another.
func (d *drill) observe(want expectedTexts) (v *toolOutputs) {
	d.t.Helper()
	d.eventually(func() (err error) {
		v, err = d.read()
		if err != nil {
			return err
		}
		err = errors.Join(v.show(want, d.probe != ""), v.agree())
		if err != nil {
			return fmt.Errorf("%w\n%s", err, v)
		}
		return nil
	})
	d.t.Log(v)
	return v
}

// eventually is [pgtest.Eventually] with longer pauses, because a reading of all tools is costly.
func (d *drill) eventually(condition func() error) {
	d.t.Helper()
	pgtest.Eventually(d.t, func() error {
		err := condition()
		if err != nil {
			_ = pause.For(d.t.Context(), presence.Interval/2)
		}
		return err
	})
}

func (v *toolOutputs) String() string {
	return fmt.Sprintf("status: %s\ndoctor: %s\n/readyz: %+v\nconsole: %s", v.status, v.doctor, v.ready, v.console)
}

// read asks all tools at once, since each takes a second or two to confirm a lock.
func (d *drill) read() (*toolOutputs, error) {
	v := &toolOutputs{}
	as := d.db.At(d.url)
	var errs [4]error
	var reading sync.WaitGroup
	reading.Go(func() {
		o := outboxOn(d.t, as, "status")
		v.status = words.SingleSpaced(o.stdout + o.stderr)
	})
	reading.Go(func() {
		o := outboxOn(d.t, as, "status", "-o", "json")
		if o.stdout != "" { // Without a connection there is only an error.
			errs[0] = json.Unmarshal([]byte(o.stdout), &v.report)
		}
	})
	reading.Go(func() {
		var e doctor.Examination
		errs[1] = json.Unmarshal([]byte(outboxOn(d.t, as, "doctor", "-o", "json").stdout), &e)
		v.findings = e.Findings
		v.doctor = words.SingleSpaced(e.Text(screen.Screen{}))
	})
	reading.Go(func() { v.console, errs[2] = d.page("/") })
	reading.Go(func() { errs[3] = d.readProbe(v) })
	reading.Wait()
	return v, errors.Join(errs[:]...)
}

func (d *drill) readProbe(v *toolOutputs) error {
	if d.probe == "" {
		return nil
	}
	request, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, d.probe, nil)
	if err != nil {
		return err
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	v.ready.Unchecked = response.Header.Get("Outbox-Unchecked")
	return json.NewDecoder(response.Body).Decode(&v.ready)
}

var markup = regexp.MustCompile(`<[^>]*>`)

// page returns the text of a page of a new console, which has no overview in its cache.
func (d *drill) page(path string) (string, error) {
	pool, err := pgxpool.New(d.t.Context(), d.url)
	if err != nil {
		return "", err
	}
	defer d.closing.Go(pool.Close) // It can take long while a pooler answers nothing.
	return d.pageOn(pool, path)
}

// pageOn is page for a console that is mounted on a service's pool.
func (d *drill) pageOn(pool *pgxpool.Pool, path string) (string, error) {
	c, err := console.New(console.Config{DB: pool, CallersAuthenticated: true, Actions: true})
	if err != nil {
		return "", err
	}
	response := httptest.NewRecorder()
	c.ServeHTTP(response, httptest.NewRequestWithContext(d.t.Context(), http.MethodGet, path, nil))
	return words.SingleSpaced(html.UnescapeString(markup.ReplaceAllString(response.Body.String(), " "))), nil
}

func (v *toolOutputs) show(want expectedTexts, probed bool) error {
	errs := []error{
		hasTexts("status", v.status, slices.Concat(want.all, want.status), status.Unchecked),
		hasTexts("the console", v.console, slices.Concat(want.all, want.console), status.Unchecked),
		hasTexts("doctor", v.doctor, slices.Concat(want.all, want.doctor), "see `outbox status`"),
	}
	switch {
	case !probed:
	case len(want.ready) > 0:
		errs = append(errs, hasTexts("/readyz", v.ready.Status+": "+v.ready.Reason, want.ready, ""))
	case v.ready.Status != "ready" || v.ready.Degraded || !strings.Contains(v.ready.Unchecked, "outbox status"):
		errs = append(errs, errors.New("/readyz gives another cause, or does not say what it cannot see"))
	}
	return errors.Join(errs...)
}

// hasTexts checks the output of a tool. Without any texts, it must have the disclaimer.
func hasTexts(tool, output string, texts []string, disclaimer string) error {
	if len(texts) == 0 {
		texts = []string{disclaimer}
	}
	var errs []error
	for _, text := range texts {
		part, absent := strings.CutPrefix(text, "!")
		if strings.Contains(output, part) == absent {
			errs = append(errs, fmt.Errorf("%s: want %q", tool, text))
		}
	}
	return errors.Join(errs...)
}

var restartAdvice = regexp.MustCompile(`(?i)(^|[^t] )restart (that|the) worker`)

// agree returns an error if the tools contradict each other.
func (v *toolOutputs) agree() error {
	var errs []error
	same := []string{v.report.Headline}
	for _, p := range v.report.Problems {
		same = append(same, words.SingleSpaced(p.Title))
		// For the other problems, the console has buttons.
		if p.Remedies[0].When != "" && p.Kind != status.ProblemFailing {
			same = append(same, p.Do)
		}
		for _, f := range v.findings {
			if f.Result == doctor.ResultProblem && strings.HasPrefix(f.Text, p.Title+".") && f.Do != p.Do {
				errs = append(errs, fmt.Errorf("status advises %q, and doctor %q", p.Do, f.Do))
			}
		}
	}
	errs = append(errs, hasTexts("status", v.status, same, ""), hasTexts("the console", v.console, same, ""))
	if v.report.Verdict == status.Bad && strings.Contains(v.doctor, "✓ a worker delivers") {
		errs = append(errs, errors.New("only doctor says that a worker delivers"))
	}
	if v.report.Verdict == status.Well && v.ready.Status == "not ready" {
		errs = append(errs, errors.New("status is healthy beside a worker that is not ready"))
	}
	if v.report.Headline != "" && (strings.Contains(v.doctor, "cannot reach") || strings.Contains(v.doctor, "conn closed")) {
		errs = append(errs, errors.New("doctor blames the connection, which status has used"))
	}
	all := v.String()
	forbidden := strings.Contains(all, "Do not restart") || strings.Contains(all, "does not help")
	if forbidden && restartAdvice.MatchString(all) {
		errs = append(errs, errors.New("a restart is both advised and forbidden"))
	}
	return errors.Join(errs...)
}

// remedies returns what status prints for its only problem of a kind.
func (d *drill) remedies(v *toolOutputs, kind status.ProblemKind) []status.Remedy {
	d.t.Helper()
	found := slices.DeleteFunc(slices.Clone(v.report.Problems), func(p statuscmd.ProblemJSON) bool { return p.Kind != kind })
	if len(found) != 1 {
		d.t.Fatalf("%d problems of the kind %s: %s", len(found), kind, v.status)
	}
	return found[0].Remedies
}

// doctorsRemedy returns what doctor prints for its first problem of a check.
func (d *drill) doctorsRemedy(v *toolOutputs, check string) string {
	d.t.Helper()
	i := slices.IndexFunc(v.findings, func(f doctor.Finding) bool { return f.Check == check && f.Result == doctor.ResultProblem })
	if i < 0 {
		d.t.Fatalf("no problem of the check %s: %s", check, v.doctor)
	}
	return v.findings[i].Do
}

// follow runs a printed command as it is, which must succeed and print all of want.
func (d *drill) follow(command string, want ...string) {
	d.t.Helper()
	if !strings.HasSuffix(command, ";") {
		// A missing program is wrong advice, and no reason to skip.
		d.shell(command+" || exit 1", want...)
		return
	}
	d.psql(command, want...)
}

// ended waits until the tools show no problem except dead letters, and none of the texts in gone.
// Then it checks the bystanders.
func (d *drill) ended(gone ...string) {
	d.t.Helper()
	d.eventually(func() error {
		v, err := d.read()
		if err != nil {
			return err
		}
		switch all := v.String(); {
		case v.report.Verdict == "" || v.report.Verdict == status.Bad,
			slices.ContainsFunc(v.report.Problems, func(p statuscmd.ProblemJSON) bool {
				return p.Kind != status.ProblemDead && p.Kind != status.ProblemWithdrawn
			}),
			d.probe != "" && (v.ready.Status != "ready" || v.ready.Degraded),
			slices.ContainsFunc(gone, func(text string) bool { return strings.Contains(all, text) }):
			return fmt.Errorf("the incident goes on:\n%s", v)
		}
		return nil
	})
	if d.bystander == nil {
		return
	}
	if now := query[string](d.t, d.db, bystanders); now != d.untouched {
		d.t.Errorf("the bystanders were\n%s\nand are now\n%s", d.untouched, now)
	}
	if _, err := d.bystander.Exec(d.t.Context(), "SELECT 1"); err != nil {
		d.t.Errorf("the bystander's transaction: %v", err)
	}
}

// delivered waits until all events but the bystanders are settled. The sink "mail" must have got
// exactly these bodies, so a remedy that repeats an event fails.
func (d *drill) delivered(bodies string) {
	d.t.Helper()
	eventually(d.t, d.db, 0, unsettledEvents+" AND event_type <> 'Bystander'")
	pgtest.Eventually(d.t, func() error {
		if got := strings.TrimSpace(d.mail.taken.String()); got != bodies {
			return fmt.Errorf("mail has got %q, want %q", got, bodies)
		}
		return nil
	})
}

// keptItsSession fails if the worker has lost its session, for example because a remedy terminated
// it.
func (d *drill) keptItsSession() {
	d.t.Helper()
	if log := d.worker.stderr.String(); strings.Contains(log, "owner_lost") {
		d.t.Errorf("the worker has lost its session: %s", log)
	}
}

// publishLate is publish for an event that has waited for ten minutes, which counts as late.
func (d *drill) publishLate(n int) {
	d.t.Helper()
	d.db.Exec(d.t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		VALUES ('order', events.aggregate_id('order', 42), 'InvoicePaid', jsonb_build_object('version', 1, 'data', $1::int), now() - interval '10 min')`, n)
}
