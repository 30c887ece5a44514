package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/preflight"
)

// Examination is one run of `outbox doctor`: the state that its checks share, and their findings.
type Examination struct {
	Findings []Finding `json:"findings"`
	// Conn is the connection that checks use. It is open only during Run.
	Conn *pgx.Conn `json:"-"`

	main, direct *database.Target // identical unless --listen-url is set
	pooled       bool             // whether the workers use --pooled
	limits       Limits
	q            *eventsdb.Queries
	server       eventsdb.DoctorServerRow
	installed    schema.Installed
	// statusProblems has the problems that only `outbox status` explains.
	statusProblems []view.Problem
	// overview is nil unless the role can read everything that `outbox status` shows.
	overview *status.Overview
	// lock is the lock that blocks reads of a table, or nil.
	lock      *incident.Incident
	obstacles []preflight.Obstacle
}

// NewExamination prepares an examination of the database at target.
func NewExamination(target *database.Target, limits Limits) *Examination {
	return &Examination{main: target, direct: target, limits: limits}
}

// Finding is one result of a check.
type Finding struct {
	Check  string `json:"check"`
	Result Result `json:"result"`
	Text   string `json:"text"`
	Do     string `json:"do,omitempty"` // the command or SQL that fixes it

	// These fields change only the text output.
	folded   bool   // another finding stands for this one
	summary  string // replaces Text
	likewise string // follows Do
}

// Result classifies a Finding. Only ResultProblem makes the command fail.
type Result string

const (
	ResultOK      Result = "ok"
	ResultProblem Result = "problem"
	ResultUnknown Result = "unknown" // The check could not be completed.
	ResultNote    Result = "note"    // The finding is informational.
)

func (e *Examination) add(check string, r Result, remedy, format string, args ...any) {
	text := errtext.OneLine(fmt.Sprintf(format, args...))
	e.Findings = append(e.Findings, Finding{Check: check, Result: r, Text: text, Do: remedy})
}

// last returns the finding that was added last.
func (e *Examination) last() *Finding { return &e.Findings[len(e.Findings)-1] }

// Count returns the number of findings with result r.
func (e *Examination) Count(r Result) (n int) {
	for _, f := range e.Findings {
		if f.Result == r {
			n++
		}
	}
	return n
}

// Run connects and runs checks. It stops early if the database is unreachable, too old or a
// standby, or has no usable schema.
func (e *Examination) Run(ctx context.Context, checks []Check) {
	// In a step, each statement takes only one round trip. The checks share none, so that the
	// timeout of one affects no other.
	_ = batch.Do(ctx, func(ctx context.Context) error {
		e.run(ctx, checks)
		return nil
	})
}

func (e *Examination) run(ctx context.Context, checks []Check) {
	conn, err := e.main.Connect(ctx)
	if errors.Is(err, database.ErrSessionTimeout) && e.direct != e.main {
		// A locked table may have filled the pooler, so look for the lock through the direct URL.
		// If that fails too, only the error of Connect is reported.
		e.lock, _ = e.direct.FindLock(ctx)
	}
	if e.lock != nil {
		e.addIncident(e.lock)
	}
	if err != nil {
		e.add("database", ResultProblem, "", "%s", cli.ErrorLine(ctx, e.main.Explain(err)))
		return
	}

	e.setConn(conn)
	defer func() { database.Close(ctx, e.Conn) }()
	var state eventsdb.SchemaThereRow
	var schemaErr error
	readSchema := func(ctx context.Context) error {
		state, e.installed, schemaErr = database.ReadSchema(ctx, e.q)
		return nil
	}
	err = batch.Do(ctx, batch.Into(&e.server, e.q.DoctorServer), readSchema)
	if err != nil {
		e.add("database", ResultProblem, "", "%s", cli.ErrorLine(ctx, e.main.Explain(err)))
		return
	}

	if err := schema.CheckServer(e.server.Major); err != nil {
		e.add("database", ResultProblem, "", "%s: %s", e.main.Server(), err)
		return
	}

	if state.InRecovery {
		e.add("database", ResultProblem, "",
			"%s is a standby: give the address of the primary (with several hosts, add target_session_attrs=read-write)",
			e.main.Server())
		return
	}

	server, _, _ := strings.Cut(e.server.Version, " ")
	e.add("database", ResultOK, "", "%s answers: PostgreSQL %s", e.main.Server(), server)
	if schemaErr != nil {
		e.addSchemaProblem(ctx, schemaErr, e.installed.UpgradeCommand())
		return
	}

	// If this fails, checkIncidents reports the error.
	e.lock, _ = incident.FindLock(ctx, e.q, incident.Workers{})
	if e.lock != nil && !e.lock.BlocksReads {
		e.lock = nil
	}
	if e.lock == nil {
		e.obstacles, _ = preflight.Obstacles(ctx, e.q, true) // checkStartup reports the error.
	}

	var skipped []string
	for _, c := range checks {
		if e.lock != nil && !c.worksWhileLocked {
			skipped = append(skipped, c.Name)
			continue
		}
		e.runCheck(ctx, c)
	}

	if e.lock == nil {
		e.runCheck(ctx, Check{Name: "protection", Run: (*Examination).checkProtection})
	}

	if len(skipped) > 0 {
		e.add("server", ResultUnknown, "", "not checked until the lock ends: %s", strings.Join(skipped, ", "))
	}
	if len(e.statusProblems) > 0 {
		e.addStatusProblems()
	}
}

// addStatusProblems refers to `outbox status` in one note.
func (e *Examination) addStatusProblems() {
	const prefix = "see `outbox status`: "
	var titles []string
	for _, p := range e.statusProblems {
		titles = append(titles, p.Title)
	}
	e.add("events", ResultNote, "", prefix+"%s", firstAndCount(titles))
	e.last().summary = prefix + foldedTitles(e.statusProblems)
}

func (e *Examination) setConn(conn *pgx.Conn) {
	e.Conn = conn
	e.q = database.Queries(conn)
}

// checkTimeout limits each wait of a check, so that a slow one does not hold up the others.
const checkTimeout = 12 * time.Second

func (e *Examination) runCheck(ctx context.Context, c Check) {
	checkCtx, cancel := timeout.PerWait(ctx, checkTimeout)
	defer cancel()
	var text string
	err := e.reconnect(checkCtx)
	if err == nil {
		text, err = c.Run(e, checkCtx)
	}
	for _, o := range e.obstacles {
		if o.Check == c.Name {
			e.addObstacle(checkCtx, o)
		}
	}
	switch {
	case err != nil && errors.Is(checkCtx.Err(), context.DeadlineExceeded):
		e.add(c.Name, ResultUnknown, "", "%s: the check has timed out", c.Name)
	case err != nil:
		err = e.main.Explain(database.ExplainPrivilege(err, e.server.Role))
		e.add(c.Name, ResultUnknown, "", "%s: %s", c.Name, cli.ErrorLine(ctx, err))
	case text != "" && !e.hasFinding(c.Name):
		e.add(c.Name, ResultOK, "", "%s", text)
	}
}

// reconnect replaces a connection that an earlier check's timeout has closed.
func (e *Examination) reconnect(ctx context.Context) error {
	if !e.Conn.IsClosed() {
		return nil
	}
	conn, err := e.main.Connect(ctx)
	if err != nil {
		return err
	}
	e.setConn(conn)
	return nil
}

// workers returns the connected workers, or none if the role may not list them. checkWorkers
// reports that error.
func (e *Examination) workers(ctx context.Context) status.Workers {
	if e.overview != nil {
		return e.overview.Workers
	}
	w, _ := status.FindWorkers(ctx, e.Conn)
	return w
}

func (e *Examination) hasFinding(check string) bool {
	return slices.ContainsFunc(e.Findings, func(f Finding) bool { return f.Check == check })
}

func (e *Examination) addIncident(found *incident.Incident) {
	p, _ := status.ProblemOf(found) // The conversion succeeds for every incident.
	e.addProblem(view.Problem{Problem: p})
}

// addProblem reports a problem in the words of `outbox status`.
func (e *Examination) addProblem(p view.Problem) {
	check := "workers"
	switch p.Kind {
	case status.ProblemLocked, status.ProblemConnections:
		check = "server"
	case status.ProblemReadOnly:
		check = "privileges"
		e.obstacles = slices.DeleteFunc(e.obstacles, func(o preflight.Obstacle) bool {
			return o.Name == "read_only"
		})
	case status.ProblemInvalidIndex:
		check = "indexes"
	}
	e.add(check, ResultProblem, p.Remedies[0].Command, "%s. %s %s:", p.Title, p.Text, p.Remedies[0].When)
	e.last().folded = p.Repeats
	e.last().likewise = p.Likewise()
	for _, other := range p.Remedies[1:] {
		e.add(check, ResultNote, other.Command, "%s. %s:", p.Title, other.When)
		e.last().folded = p.Repeats
	}
}

// addObstacle reports a condition that hinders workers. A setting of the current role is a problem
// only if that is a worker's role: changing an operator's role helps no worker.
func (e *Examination) addObstacle(ctx context.Context, o preflight.Obstacle) {
	if o.Name == "read_only" || o.Name == "activity_hidden" {
		if isWorker, err := e.q.IsWorkerRole(ctx); err == nil && !isWorker {
			e.add(o.Check, ResultUnknown, "",
				"if the workers have the settings of role %s, %s: to check that, connect as their role",
				e.server.Role, o.Text)
			return
		}
	}
	e.add(o.Check, ResultProblem, o.Do, "%s", o.Text)
}

// firstAndCount returns the first text, and the number of further ones.
func firstAndCount(texts []string) string {
	if more := len(texts) - 1; more > 0 {
		return fmt.Sprintf("%s, and %d more", texts[0], more)
	}
	return strings.Join(texts, "")
}

// addSchemaProblem reports an error of [database.ReadSchema]. Its remedy is the command upgrade,
// unless the role lacks a privilege, or goose has to finish.
func (e *Examination) addSchemaProblem(ctx context.Context, err error, upgrade string) {
	if errtext.SQLState(err) == errtext.InsufficientPrivilege {
		e.add("schema", ResultProblem, "", "%s", cli.ErrorLine(ctx, database.ExplainPrivilege(err, e.server.Role)))
		return
	}
	if errors.Is(err, schema.ErrUnfinished) {
		upgrade = ""
	}
	if unmigrated, ok := errors.AsType[*preflight.UnmigratedError](err); ok {
		err = unmigrated.Cause // The remedy replaces the advice.
	}
	e.add("schema", ResultProblem, upgrade, "%s", cli.ErrorLine(ctx, err))
}
