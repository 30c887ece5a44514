package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/preflight"
)

func newDoctorCommand(a *app) *cobra.Command {
	var listenURL string
	var pooled bool
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the database and the workers, and say what to do",
		Long: `Check the database and the workers. Each problem comes with the command or the SQL that ends it. The exit code is 1 if there
is one.

It changes nothing. It sends one notification, on a channel of its own.`,
		Example: `  outbox doctor
  outbox doctor --database-url postgres://app@pgbouncer:6432/billing --listen-url postgres://app@db:5432/billing
  outbox doctor -o json | jq -r '.findings[] | select(.result == "problem").do'`,
	}
	cmd.Flags().BoolVar(&pooled, "pooled", false, "check for workers with --pooled, which need no notifications")
	cmd.Flags().StringVar(&listenURL, "listen-url", "", "the direct `URL` of the workers, if theirs is not --database-url")
	output := outputFlag(cmd, "text", "json")
	var direct *address
	check := func(*cobra.Command, []string) (err error) {
		if listenURL != "" {
			direct, err = parseAddress(listenURL, a.spelled("listen-url"))
		}
		return err
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		if direct == nil {
			direct = addr
		}
		ctx, cancel := context.WithTimeout(ctx, queryTimeout)
		defer cancel()
		e := &examination{main: addr, direct: direct, pooled: pooled, limits: usualLimits}
		e.run(ctx)
		var err error
		if output.value == "json" {
			err = outputError(writeJSON(a.stdout, e))
		} else {
			err = a.printf("%s", e.text(a.screen()))
		}
		if n := e.count(problem); n > 0 && err == nil {
			err = errors.New(counted(n, "problem"))
		}
		return err
	})
}

// examination is what `outbox doctor` finds.
type examination struct {
	Findings []finding `json:"findings"`

	main, direct *address // the same, unless workers have --listen-url
	pooled       bool     // the workers have --pooled
	limits       limits
	conn         *pgx.Conn // to main
	q            *eventsdb.Queries
	server       eventsdb.DoctorServerRow
	elsewhere    []string           // the titles of the problems that only `outbox status` explains
	seesStatus   bool               // the role can read all that `outbox status` shows
	lock         *incident.Incident // keeps a table from being read; nil: none
	obstacles    []preflight.Obstacle
}

// finding is what a check says.
type finding struct {
	Check  string `json:"check"`
	Result result `json:"result"`
	Text   string `json:"text"`
	Do     string `json:"do,omitempty"` // a command or SQL
}

// result is how a check ended.
type result string

const (
	fine    result = "ok"
	problem result = "problem"
	unknown result = "unknown" // it could not look
	remark  result = "note"    // `outbox status` has more; the exit code ignores it
)

func (e *examination) add(check string, r result, do, format string, args ...any) {
	e.Findings = append(e.Findings, finding{check, r, errtext.OneLine(fmt.Sprintf(format, args...)), do})
}

func (e *examination) count(r result) (n int) {
	for _, f := range e.Findings {
		if f.Result == r {
			n++
		}
	}
	return n
}

// run makes all checks, or only the first if there is no outbox to look at.
func (e *examination) run(ctx context.Context) {
	conn, err := e.main.connect(ctx)
	if errors.Is(err, errNoAnswer) && e.direct != e.main {
		e.lock, _ = e.direct.findLock(ctx) // The first error is reported below.
	}
	if e.lock != nil {
		e.addIncident(e.lock)
	}
	if err != nil {
		e.add("database", problem, "", "%s", oneLine(ctx, e.main.explain(err)))
		return
	}
	e.use(conn)
	defer func() { closeConn(ctx, e.conn) }()
	e.server, err = e.q.DoctorServer(ctx)
	if err != nil {
		e.add("database", problem, "", "%s", oneLine(ctx, e.main.explain(err)))
		return
	}
	there, _, err := readSchema(ctx, e.q)
	if there.InRecovery {
		e.add("database", problem, "", "%s is a standby: give the address of the primary (with several hosts, add target_session_attrs=read-write)", e.main.server())
		return
	}
	server, _, _ := strings.Cut(e.server.Version, " ")
	e.add("database", fine, "", "%s answers: PostgreSQL %s", e.main.server(), server)
	if err != nil {
		what, _, _ := strings.Cut(oneLine(ctx, err), ": run `")
		do := "outbox migrate up"
		if privilege := explainPrivilege(err, e.server.Role); strings.Contains(privilege.Error(), "docs/roles.md") {
			what = oneLine(ctx, privilege)
			do = ""
		}
		e.add("schema", problem, do, "%s", what)
		return
	}
	e.lock, _ = incident.FindLock(ctx, e.q, incident.Workers{}) // The check of the server reports an error.
	if e.lock != nil && !e.lock.BlocksReads {
		e.lock = nil
	}
	if e.lock == nil {
		e.obstacles, _ = preflight.Obstacles(ctx, e.q, true) // The last check reports an error.
	}
	var skipped []string
	for _, c := range checks {
		if e.lock != nil && !c.besideLock {
			skipped = append(skipped, c.name)
			continue
		}
		e.runCheck(ctx, c)
	}
	if len(skipped) > 0 {
		e.add("server", unknown, "", "not checked until the lock ends: %s", strings.Join(skipped, ", "))
	}
	if len(e.elsewhere) > 0 {
		e.add("events", remark, "", "see `outbox status`: %s", some(e.elsewhere))
	}
}

func (e *examination) use(conn *pgx.Conn) {
	e.conn = conn
	e.q = queries(conn)
}

// checkTimeout limits one check, so that a slow one leaves time for the others.
const checkTimeout = 12 * time.Second

func (e *examination) runCheck(ctx context.Context, c check) {
	checking, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var text string
	err := e.reconnect(checking)
	if err == nil {
		text, err = c.look(e, checking)
	}
	for _, o := range e.obstacles {
		if o.Check == c.name {
			e.addObstacle(checking, o)
		}
	}
	switch {
	case err != nil && errors.Is(checking.Err(), context.DeadlineExceeded):
		e.add(c.name, unknown, "", "%s: the check has timed out", c.name)
	case err != nil:
		e.add(c.name, unknown, "", "%s: %s", c.name, oneLine(ctx, e.main.explain(explainPrivilege(err, e.server.Role))))
	case text != "" && !e.hasFinding(c.name):
		e.add(c.name, fine, "", "%s", text)
	}
}

// reconnect replaces a connection that an earlier check's timeout has closed.
func (e *examination) reconnect(ctx context.Context) error {
	if !e.conn.IsClosed() {
		return nil
	}
	conn, err := e.main.connect(ctx)
	if err != nil {
		return err
	}
	e.use(conn)
	return nil
}

func (e *examination) hasFinding(check string) bool {
	return slices.ContainsFunc(e.Findings, func(f finding) bool { return f.Check == check })
}

func (e *examination) addIncident(found *incident.Incident) {
	p, _ := admin.ProblemOf(found) // Every incident has a problem.
	e.addProblem(p)
}

// addProblem reports a problem in the words of `outbox status`.
func (e *examination) addProblem(p admin.Problem) {
	check := "workers"
	switch p.Kind {
	case admin.ProblemLocked, admin.ProblemConnections:
		check = "server"
	case admin.ProblemReadOnly:
		check = "privileges"
		e.obstacles = slices.DeleteFunc(e.obstacles, func(o preflight.Obstacle) bool { return o.Name == "read_only" })
	case admin.ProblemInvalidIndex:
		check = "indexes"
	}
	e.add(check, problem, p.Remedies[0].Command, "%s. %s %s:", p.Title, p.Text, p.Remedies[0].When)
	for _, other := range p.Remedies[1:] {
		e.add(check, remark, other.Command, "%s. %s:", p.Title, other.When)
	}
}

// addObstacle reports what hinders a worker. The settings of an operator's or a viewer's role need
// not be those of the workers, and changing them helps no worker.
func (e *examination) addObstacle(ctx context.Context, o preflight.Obstacle) {
	if o.Name == "read_only" || o.Name == "activity_hidden" {
		if isWorker, err := e.q.IsWorkerRole(ctx); err == nil && !isWorker {
			e.add(o.Check, unknown, "", "if the workers have the settings of role %s, %s: to check that, connect as their role", e.server.Role, o.Text)
			return
		}
	}
	e.add(o.Check, problem, o.Do, "%s", o.Text)
}

// text has the problems first, and below each what to do.
func (e *examination) text(place screen.Screen) string {
	var b strings.Builder
	for _, kind := range []struct {
		result result
		mark   string
		tone   screen.Tone
	}{{problem, "✗", screen.Bad}, {remark, "!", screen.Waits}, {unknown, "?", screen.Waits}, {fine, "✓", screen.Well}} {
		for _, f := range e.Findings {
			if f.Result != kind.result {
				continue
			}
			begin := place.Paint(kind.tone, kind.mark) + " "
			for _, line := range screen.Wrap(words.Clean(f.Text), max(place.Width-2, 0)) {
				b.WriteString(begin + line + "\n")
				begin = "  "
			}
			if f.Do != "" {
				b.WriteString("    " + place.Paint(screen.Bold, words.Clean(f.Do)) + "\n")
			}
		}
		if kind.result != fine && e.count(kind.result) > 0 && e.count(fine) > 0 {
			b.WriteString("\n")
		}
	}
	return b.String()
}

// some returns the first of some texts, and how many more there are.
func some(texts []string) string {
	if more := len(texts) - 1; more > 0 {
		return fmt.Sprintf("%s, and %d more", texts[0], more)
	}
	return strings.Join(texts, "")
}
