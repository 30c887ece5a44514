package doctor

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/preflight"
	"github.com/outbox/outbox/migrations"
)

// Check is one check of `outbox doctor`. look adds the problems that it finds. If there are none,
// its text says what is fine.
type Check struct {
	Name       string
	Run        func(*Examination, context.Context) (fine string, err error)
	besideLock bool // It reads no table of the outbox, so it works while one is locked.
}

// Checks are in the order in which somebody would look.
var Checks = []Check{
	{Name: "workers", Run: (*Examination).workers},
	{Name: "server", Run: (*Examination).incidents, besideLock: true},
	{Name: "notifications", Run: (*Examination).notifications},
	{Name: "schema", Run: (*Examination).schema},
	{Name: "privileges", Run: (*Examination).privileges},
	{Name: "order", Run: (*Examination).sequence},
	{Name: "transactions", Run: (*Examination).transactions, besideLock: true},
	{Name: "replication", Run: (*Examination).slots, besideLock: true},
	{Name: "indexes", Run: (*Examination).indexes},
	{Name: "clock", Run: (*Examination).clock, besideLock: true},
	{Name: "start", Run: (*Examination).start},
}

// Limits say from when on something is a problem.
type Limits struct {
	IdleTransaction, ActiveTransaction time.Duration // that a transaction is open, while it is idle or at work
	SlotBytes                          int64         // bytes that an unused replication slot keeps
	IndexBytes                         int64         // bytes of an index that is worth a look
	IndexBytesPerEntry                 float64       // bytes of an index for each of its entries
	ClockSkew                          time.Duration
}

var DefaultLimits = Limits{IdleTransaction: 5 * time.Minute, ActiveTransaction: time.Hour, SlotBytes: 1 << 30, IndexBytes: 64 << 20, IndexBytesPerEntry: 1000, ClockSkew: 10 * time.Second}

// terminate is the SQL that ends a session.
func terminate(pid int32) string { return fmt.Sprintf("SELECT pg_terminate_backend(%d);", pid) }

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// workers reports the problems of `outbox status` that are about workers and groups.
func (e *Examination) workers(ctx context.Context) (string, error) {
	if version, err := e.q.SchemaVersion(ctx); err != nil || version < migrations.Latest { // the check of the schema says so
		return "", err
	}
	o, err := admin.Look(ctx, e.Conn)
	if errors.As(err, &e.lock) { // It has come meanwhile.
		return "", nil
	}
	if err != nil {
		return "", err
	}
	e.seesStatus = true
	switch b := o.Workers.BlockedBy; {
	case o.Grouped(): // each group that is down is a problem
	case len(o.Groups) == 1 && o.Groups[0].OwnPoller: // it delivers
	case b != nil:
		e.add("workers", ResultProblem, terminate(b.PID), "nobody delivers: session %d (%s) holds the workers' lock, and is not a worker", b.PID, cmp.Or(b.Application, b.User))
	case len(o.Workers.Owners) == 0 && len(o.Workers.StandingBy) > 0:
		e.add("workers", ResultProblem, "", "nobody delivers: a worker runs, but has not taken over")
	case len(o.Workers.Owners) == 0 && len(o.Subscribers) > 0: // another program would take their events
		e.add("workers", ResultProblem, "start the worker's program again", "nobody delivers: no worker is connected")
	case len(o.Workers.Owners) == 0:
		e.add("workers", ResultProblem, "outbox run --sink URL     or start the service that has the worker", "nobody delivers: no worker is connected")
	}
	for _, p := range o.Problems {
		if len(p.Remedies) == 0 || p.Kind == admin.ProblemStarting || p.Kind == admin.ProblemAwaited || p.Kind == admin.ProblemDegraded {
			e.elsewhere = append(e.elsewhere, p.Title)
			continue
		}
		e.addProblem(p)
	}
	stopped := slices.ContainsFunc(e.obstacles, func(o preflight.Obstacle) bool { return o.Stops })
	if stopped || o.Verdict == admin.Bad { // A problem says why.
		return "", nil
	}
	if len(o.Groups) == 1 && o.Groups[0].OwnPoller {
		return "your own poller delivers, and no worker has run yet", nil
	}
	if n := len(o.Workers.Owners); n != 1 {
		return fmt.Sprintf("%d workers deliver", n), nil
	}
	return "a worker delivers", nil
}

// incidents reports the states of the database that hinder workers, unless they have come with the
// status. They need neither privileges nor a current schema.
func (e *Examination) incidents(ctx context.Context) (text string, err error) {
	var found []*incident.Incident
	switch {
	case e.lock != nil:
		found = append(found, e.lock)
	case !e.seesStatus:
		found, err = incident.Find(ctx, e.q, incident.Workers{})
	}
	for _, one := range found {
		e.addIncident(one)
	}
	return "no table is locked, and connections are free", err
}

// echoPatience is how long a notification may take.
const echoPatience = 5 * time.Second

var errNoEcho = fmt.Errorf("no notification came within %s", echoPatience)

func (e *Examination) notifications(ctx context.Context) (string, error) {
	w, _ := admin.FindWorkers(ctx, e.Conn) // the check of the workers reports the error
	listens := slices.ContainsFunc(w.Owners, func(o admin.Owner) bool { return !pgnames.Pooled(o.Application) })
	if (e.pooled || len(w.Owners) > 0 && !listens) && e.direct == e.main {
		return "the workers have --pooled: they poll, and need no notifications", nil
	}
	took, err := e.echo(ctx)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	switch {
	case errors.Is(err, pgsession.ErrPooled):
		e.add("notifications", ResultProblem, "outbox doctor --listen-url URL     the server's own address; or --pooled, if the workers have that",
			"%s is a pooler: it passes no notifications", e.direct.Server())
	case errors.Is(err, pgsession.ErrOtherDatabase) && e.direct == e.main:
		e.add("notifications", ResultProblem, "", "%s: %s", e.main.Source, pgsession.ErrSeveralDatabases)
	case errors.Is(err, pgsession.ErrOtherDatabase):
		e.add("notifications", ResultProblem, "", "%s and %s lead to different databases: correct one of them", e.main.Source, e.direct.Source)
	case errors.Is(err, errNoEcho):
		e.add("notifications", ResultProblem, "", "%s: what is between here and %s?", err, e.direct.Server())
	case connecting, errors.Is(err, pgsession.ErrNoSession):
		e.add("notifications", ResultProblem, "", "%s", cli.ErrorLine(ctx, e.direct.Explain(err)))
	case err != nil:
		return "", err
	}
	mode, err := e.q.NotifyMode(ctx)
	if err != nil {
		return "", err
	}
	if mode == "missing" { // The check of the schema reports the trigger.
		return "", nil
	}
	facts, err := e.q.SchemaFacts(ctx)
	if mode == "off" && facts.MaxPreparedTransactions == 0 { // else it is for two-phase commit
		e.add("notifications", ResultProblem, "outbox migrate notify gated", "publishers do not notify, so workers have to poll")
	}
	return fmt.Sprintf("notifications arrive, within %s; their mode is %s", screen.Short(took), mode), err
}

// echo sends a notification through the main address, and waits for it at the direct one.
func (e *Examination) echo(ctx context.Context) (took time.Duration, err error) {
	listener, err := e.direct.ConnectDirect(ctx, e.Conn, "doctor")
	if err != nil {
		return 0, err
	}
	defer database.Close(ctx, listener)
	if _, err := listener.Exec(ctx, "LISTEN "+pgnames.DoctorChannel); err != nil {
		return 0, err
	}
	began := time.Now()
	payload := rand.Text()
	if err := e.q.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.DoctorChannel, Payload: payload}); err != nil {
		return 0, err
	}
	waiting, cancel := context.WithTimeout(ctx, echoPatience)
	defer cancel()
	for {
		n, err := listener.WaitForNotification(waiting)
		switch {
		case err != nil && waiting.Err() != nil && ctx.Err() == nil:
			return 0, errNoEcho
		case err != nil || n.Payload == payload:
			return time.Since(began), err
		}
	}
}

func (e *Examination) schema(ctx context.Context) (string, error) {
	version, err := e.q.SchemaVersion(ctx)
	if err != nil {
		return "", err
	}
	switch {
	case version < migrations.Latest:
		e.add("schema", ResultProblem, "outbox migrate up", "the schema has version %d, and this program needs %d", version, migrations.Latest)
		return "", nil
	case version > migrations.Latest:
		e.add("schema", ResultProblem, "", "the schema has version %d, and this program knows %d: use a newer one", version, migrations.Latest)
		return "", nil
	}
	config := e.direct.ConnConfig("doctor")
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // a pooler may be in between
	differences, err := migrations.Check(ctx, config)
	var names []string
	for _, d := range differences {
		names = append(names, d.String())
	}
	if len(names) > 0 {
		e.add("schema", ResultProblem, "outbox migrate up", "%s", some(names))
	}
	return fmt.Sprintf("the schema is complete, with version %d", version), err
}

func (e *Examination) privileges(ctx context.Context) (string, error) {
	sequence, err := preflight.IDSequence(ctx, e.q)
	if err != nil {
		return "", err
	}
	missing, err := preflight.MissingGrants(ctx, e.q, sequence.Name, preflight.Needs{})
	if err != nil || len(missing) == 0 {
		return fmt.Sprintf("role %s may do all that a worker does", e.server.Role), err
	}
	w, _ := admin.FindWorkers(ctx, e.Conn) // the role may lack this too
	if slices.ContainsFunc(w.Owners, func(o admin.Owner) bool { return o.User != e.server.Role }) {
		return fmt.Sprintf("role %s is not that of the workers, which checked theirs at the start", e.server.Role), nil
	}
	isWorker, err := e.q.IsWorkerRole(ctx)
	if err != nil {
		return "", err
	}
	if e.seesStatus && len(w.Owners) == 0 && !isWorker {
		e.add("privileges", ResultUnknown, "", "role %s is not set up for a worker: to check the workers' privileges (docs/roles.md), connect as their role", e.server.Role)
		return "", nil
	}
	e.add("privileges", ResultProblem, strings.Join(missing, "; ")+";", "role %s lacks %s that a worker needs", e.server.Role, screen.Count(len(missing), "privilege"))
	return "", nil
}

func (e *Examination) sequence(ctx context.Context) (string, error) {
	s, err := preflight.IDSequence(ctx, e.q)
	if s.Cache > 1 {
		e.add("order", ResultProblem, fmt.Sprintf("ALTER SEQUENCE %s CACHE 1;", s.Name), "sessions draw %d ids at once, so events can change places", s.Cache)
	}
	if s.Drawn && !s.Readable {
		e.add("order", ResultUnknown, "", "role %s cannot read %s: to check for ids above the sequence, connect as a worker's role", e.server.Role, s.Name)
	}
	return "ids are drawn one by one, so events keep their order", err
}

func (e *Examination) transactions(ctx context.Context) (string, error) {
	open, err := e.q.OpenTransactions(ctx, eventsdb.OpenTransactionsParams{IdleS: e.limits.IdleTransaction.Seconds(), ActiveS: e.limits.ActiveTransaction.Seconds()})
	if err != nil {
		return "", err
	}
	for _, t := range open {
		what := "has worked in one transaction for"
		if t.Idle {
			what = "has left a transaction open for"
		}
		e.add("transactions", ResultProblem, terminate(t.Pid), "session %d (%s) %s %s, which holds up VACUUM",
			t.Pid, cmp.Or(screen.Cut(t.Application, 20, true), t.UserName), what, screen.Short(seconds(t.OpenS)))
	}
	prepared, err := e.q.PreparedTransactions(ctx, e.limits.IdleTransaction.Seconds())
	for _, t := range prepared {
		e.add("transactions", ResultProblem, fmt.Sprintf("ROLLBACK PREPARED %s;     or commit it", words.SQLLiteral(t.Gid)),
			"a transaction of %s was prepared %s ago, and holds up VACUUM", t.Owner, screen.Short(seconds(t.OpenS)))
	}
	if len(open)+len(prepared) == 0 && !e.server.SeesAll {
		e.add("transactions", ResultUnknown, fmt.Sprintf("GRANT pg_read_all_stats TO %s;", pgx.Identifier{e.server.Role}.Sanitize()),
			"role %s does not see how long the transactions of others are open", e.server.Role)
	}
	return "no transaction is old enough to hold up VACUUM", err
}

func (e *Examination) slots(ctx context.Context) (string, error) {
	slots, err := e.q.IdleSlots(ctx)
	for _, s := range slots {
		if s.Bytes >= e.limits.SlotBytes || s.Rows {
			e.add("replication", ResultProblem, fmt.Sprintf("SELECT pg_drop_replication_slot(%s);", words.SQLLiteral(s.Name)),
				"nobody reads replication slot %s, which keeps %s of log. Start its consumer again, or if that is gone for good:", s.Name, bytesOf(s.Bytes))
		}
	}
	return "no replication slot was forgotten", err
}

func (e *Examination) indexes(ctx context.Context) (string, error) {
	indexes, err := e.q.IndexSizes(ctx)
	for _, i := range indexes {
		if i.Bytes >= e.limits.IndexBytes && i.Entries >= 0 && float64(i.Bytes) >= e.limits.IndexBytesPerEntry*i.Entries {
			e.add("indexes", ResultProblem, fmt.Sprintf("REINDEX INDEX CONCURRENTLY events.%s;", pgx.Identifier{i.Name}.Sanitize()),
				"index %s has %s for %.0f entries", i.Name, bytesOf(i.Bytes), i.Entries)
		}
	}
	return "no index is invalid or bloated", err
}

// bytesOf returns a number of bytes with a unit.
func bytesOf(n int64) string {
	units := []string{"bytes", "KiB", "MiB", "GiB", "TiB"}
	value := float64(n)
	unit := 0
	for ; value >= 1024 && unit < len(units)-1; unit++ {
		value /= 1024
	}
	return fmt.Sprintf("%.3g %s", value, units[unit])
}

func (e *Examination) clock(ctx context.Context) (string, error) {
	began := time.Now()
	now, err := e.q.ServerTime(ctx)
	behind := now.Time.Sub(began.Add(time.Since(began) / 2))
	side := "behind"
	if behind < 0 {
		side = "ahead of"
	}
	if err == nil && behind.Abs() >= e.limits.ClockSkew {
		e.add("clock", ResultProblem, "timedatectl set-ntp true", "this machine's clock is %s %s the database's: signatures may be refused", screen.Short(behind.Abs()), side)
	}
	return "this machine's clock agrees with the database's", err
}

// start makes the checks of a worker that starts. It does not repeat what other checks have said.
func (e *Examination) start(ctx context.Context) (string, error) {
	_, err := preflight.Check(ctx, e.Conn, preflight.Needs{}, zerolog.Nop())
	said := slices.ContainsFunc(e.Findings, func(f Finding) bool { return f.Check == "schema" && f.Result == ResultProblem })
	switch {
	case err == nil:
		return "the schema and the role pass the checks of a worker that starts", nil
	case errors.Is(err, audit.ErrPrivileges), said && errors.Is(err, preflight.ErrNotMigrated):
	default:
		e.add("start", ResultProblem, "", "no worker starts: %s", cli.ErrorLine(ctx, e.main.Explain(err)))
	}
	return "", nil
}
