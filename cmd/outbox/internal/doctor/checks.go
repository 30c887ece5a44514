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

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/archiving"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/incident"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/internal/worker/daily"
	"github.com/outbox/outbox/internal/worker/preflight"
	"github.com/outbox/outbox/migrations"
)

// Check is one check of `outbox doctor`. Run adds the problems that it finds to the Examination. If
// there are none, okText is reported instead, unless it is empty.
type Check struct {
	Name             string
	Run              func(*Examination, context.Context) (okText string, err error)
	worksWhileLocked bool // set if the check reads no outbox table
}

// Checks lists all checks, in the order in which an operator would investigate.
var Checks = []Check{
	{Name: "workers", Run: (*Examination).checkWorkers},
	{Name: "subscriptions", Run: (*Examination).checkSubscriptions},
	{Name: "server", Run: (*Examination).checkIncidents, worksWhileLocked: true},
	{Name: "notifications", Run: (*Examination).checkNotifications},
	{Name: "schema", Run: (*Examination).checkSchema},
	{Name: "privileges", Run: (*Examination).checkPrivileges},
	{Name: "order", Run: (*Examination).checkSequence},
	{Name: "transactions", Run: (*Examination).checkTransactions, worksWhileLocked: true},
	{Name: "isolation", Run: (*Examination).checkIsolation, worksWhileLocked: true},
	{Name: "replication", Run: (*Examination).checkReplicationSlots, worksWhileLocked: true},
	{Name: "indexes", Run: (*Examination).checkIndexes},
	{Name: "retention", Run: (*Examination).checkRetention},
	{Name: "clock", Run: (*Examination).checkClock, worksWhileLocked: true},
	{Name: "start", Run: (*Examination).checkStartup},
}

// Limits are the thresholds at which a measurement becomes a problem.
type Limits struct {
	// IdleTransaction and ActiveTransaction limit the age of an open transaction.
	IdleTransaction, ActiveTransaction time.Duration
	// SlotBytes limits the WAL that an unused replication slot retains.
	SlotBytes int64
	// An index counts as bloated if it reaches both IndexBytes and IndexBytesPerEntry.
	IndexBytes         int64
	IndexBytesPerEntry float64
	ClockSkew          time.Duration
	// Retention is how long published events are meant to stay.
	Retention time.Duration
}

// DefaultLimits are the limits that the command uses.
var DefaultLimits = Limits{
	IdleTransaction:    5 * time.Minute,
	ActiveTransaction:  time.Hour,
	SlotBytes:          1 << 30,
	IndexBytes:         64 << 20,
	IndexBytesPerEntry: 1000,
	ClockSkew:          10 * time.Second,
	Retention:          archiving.DefaultRetention,
}

func terminateSQL(pid int32) string { return fmt.Sprintf("SELECT pg_terminate_backend(%d);", pid) }

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// checkWorkers reports the problems of `outbox status` that are about workers and groups.
func (e *Examination) checkWorkers(ctx context.Context) (string, error) {
	o, err := status.Look(ctx, e.Conn)
	if errors.As(err, &e.lock) { // The table was locked after Run checked it.
		return "", nil
	}
	if err != nil {
		return "", err
	}

	e.overview = o
	if o.NobodyDelivers() && !o.Grouped() { // With groups, each one that is down has a problem below.
		summary := strings.ToLower(o.Summary[:1]) + o.Summary[1:]
		e.add("workers", ResultProblem, noWorkerRemedy(o), "nobody delivers: %s", summary)
	}

	for _, p := range view.FoldProblems(o.Problems) {
		for _, u := range p.Unclaimed {
			e.add("workers", ResultNote, "", "%s. These events get no published_at. To ignore a type, %s",
				u.Text, words.HowToIgnoreAType)
		}
		harmless := []status.ProblemKind{
			status.ProblemStarting, status.ProblemAwaited, status.ProblemDegraded, status.ProblemReplaying, status.ProblemAway,
		}
		if len(p.Remedies) == 0 || slices.Contains(harmless, p.Kind) {
			e.statusProblems = append(e.statusProblems, p)
			continue
		}
		e.addProblem(p)
	}

	if err := e.checkLogins(ctx, o); err != nil {
		return "", err
	}

	stopped := slices.ContainsFunc(e.obstacles, func(o preflight.Obstacle) bool { return o.Stops })
	if stopped || o.Verdict == status.Bad { // The cause gets a finding of its own.
		return "", nil
	}
	if len(o.Groups) == 1 && o.Groups[0].OwnPoller {
		return "your own poller delivers, and no worker has run yet", nil
	}
	if len(o.Workers.Owners) == 0 {
		return "no worker is connected, and no run is overdue", nil
	}
	if n := len(o.Workers.Owners); n != 1 {
		return fmt.Sprintf("%d workers deliver", n), nil
	}
	return "a worker delivers", nil
}

// noWorkerRemedy returns what to do if nobody delivers.
func noWorkerRemedy(o *status.Overview) string {
	switch {
	case o.Workers.BlockedBy != nil:
		return terminateSQL(o.Workers.BlockedBy.PID)
	case len(o.Workers.StandingBy) > 0:
		return ""
	case len(o.Subscribers) > 0: // `outbox run` would take the existing subscribers' events.
		return "start the worker's program again"
	}
	return "outbox run --group NAME --sink URL     or start the service that has the worker"
}

// checkProtection says whether the database is production or a copy. It is not one of [Checks],
// because most servers get no finding from it.
func (e *Examination) checkProtection(ctx context.Context) (string, error) {
	protection, err := schema.ReadProtection(ctx, e.q)
	switch {
	case protection.IsProduction():
		return protection.String(), nil
	case protection.IsCopy() && e.overview == nil: // Otherwise checkWorkers has given the advice.
		e.add("protection", ResultProblem, "", "%s", protection.Err())
	case protection.IsCopy():
		e.add("protection", ResultNote, "", "%s", protection)
	}
	return "", err
}

// checkSubscriptions notes the subscribed types that no worker has seen. They are not problems,
// because a new type cannot be told from a misspelt one.
func (e *Examination) checkSubscriptions(ctx context.Context) (string, error) {
	if e.overview == nil { // Another check reports the reason.
		return "", nil
	}
	unseen, err := status.UnseenTypes(ctx, e.Conn)
	e.addUnseen(unseen)
	return "no subscription looks misspelt", err
}

// checkIncidents reports database incidents, unless checkWorkers has already done so. Finding them
// needs neither privileges nor a current schema.
func (e *Examination) checkIncidents(ctx context.Context) (text string, err error) {
	var found []*incident.Incident
	switch {
	case e.lock != nil:
		found = append(found, e.lock)
	case e.overview == nil:
		found, err = incident.Find(ctx, e.q, incident.Workers{})
	}
	for _, one := range found {
		e.addIncident(one)
	}
	return "no table is locked, and connections are free", err
}

// echoTimeout is how long a notification may take.
const echoTimeout = 5 * time.Second

var errNoEcho = fmt.Errorf("no notification came within %s", echoTimeout)

func (e *Examination) checkNotifications(ctx context.Context) (string, error) {
	w := e.workers(ctx)
	listens := slices.ContainsFunc(w.Owners, func(o status.Owner) bool { return !pgnames.Pooled(o.Application) })
	if (e.pooled || len(w.Owners) > 0 && !listens) && e.direct == e.main {
		return "the workers have --pooled: they poll, and need no notifications", nil
	}
	took, err := e.echo(ctx)
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	switch {
	case errors.Is(err, pgsession.ErrPooled) && listens && e.direct == e.main:
		e.add("notifications", ResultNote, "outbox doctor --listen-url URL     the server's own address",
			"notifications were not tested, because %s is a pooler. A worker has a direct connection for them. To test them:",
			e.direct.Server())
	case errors.Is(err, pgsession.ErrPooled):
		e.add("notifications", ResultProblem,
			"outbox doctor --listen-url URL     the server's own address; or --pooled, if the workers have that",
			"%s is a pooler: it passes no notifications", e.direct.Server())
	case errors.Is(err, pgsession.ErrOtherDatabase) && e.direct == e.main:
		e.add("notifications", ResultProblem, "", "%s: %s", e.main.Source, pgsession.ErrSeveralDatabases)
	case errors.Is(err, pgsession.ErrOtherDatabase):
		e.add("notifications", ResultProblem, "",
			"%s and %s lead to different databases: correct one of them", e.main.Source, e.direct.Source)
	case errors.Is(err, errNoEcho):
		e.add("notifications", ResultProblem, "", "%s: check for a pooler or proxy in front of %s", err, e.direct.Server())
	case connecting, errors.Is(err, pgsession.ErrNoSession):
		e.add("notifications", ResultProblem, "", "%s", cli.ErrorLine(ctx, e.direct.Explain(err)))
	case err != nil:
		return "", err
	}

	var mode string
	var facts eventsdb.SchemaFactsRow
	err = batch.Do(ctx, batch.Into(&mode, e.q.NotifyMode), batch.Into(&facts, e.q.SchemaFacts))
	if mode == "missing" { // checkSchema reports the missing trigger.
		return "", nil
	}
	if mode == "off" && facts.MaxPreparedTransactions == 0 { // Two-phase commit needs "off".
		e.add("notifications", ResultProblem, "outbox migrate notify gated",
			"publishers do not notify, so workers have to poll")
	}
	return fmt.Sprintf("notifications arrive, within %s; their mode is %s", screen.Duration(took), mode), err
}

// echo sends a notification on the main connection, and waits for it on a direct connection.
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
	waitCtx, cancel := context.WithTimeout(ctx, echoTimeout)
	defer cancel()

	for {
		n, err := listener.WaitForNotification(waitCtx)
		switch {
		case err != nil && waitCtx.Err() != nil && ctx.Err() == nil:
			return 0, errNoEcho
		case err != nil || n.Payload == payload:
			return time.Since(began), err
		}
	}
}

func (e *Examination) checkSchema(ctx context.Context) (string, error) {
	if e.installed.Version > migrations.Latest {
		e.add("schema", ResultNote, "",
			"the schema has version %d, and this program knows %d: workers keep running; use a newer program to check the schema",
			e.installed.Version, migrations.Latest)
		return "", nil
	}

	differences, err := migrations.Check(ctx, e.direct.ConnConfig("doctor"))
	var names []string
	for _, d := range differences {
		names = append(names, d.String())
	}

	if len(names) > 0 {
		e.add("schema", ResultProblem, "outbox migrate up", "%s", firstAndCount(names))
	}
	return fmt.Sprintf("the schema is complete, with version %d", e.installed.Version), err
}

func (e *Examination) checkPrivileges(ctx context.Context) (string, error) {
	sequence, err := preflight.IDSequence(ctx, e.q)
	if err != nil {
		return "", err
	}
	missing, err := preflight.MissingGrants(ctx, e.q, sequence.Name, preflight.Needs{})
	if err != nil || len(missing) == 0 {
		return fmt.Sprintf("role %s has the privileges that a worker needs to start", e.server.Role), err
	}

	w := e.workers(ctx)
	if slices.ContainsFunc(w.Owners, func(o status.Owner) bool { return o.User != e.server.Role }) {
		return fmt.Sprintf("role %s is not the workers' role; they checked their privileges at startup",
			e.server.Role), nil
	}
	isWorker, err := e.q.IsWorkerRole(ctx)
	if err != nil {
		return "", err
	}
	isPublisher, err := e.q.IsPublisherRole(ctx)
	if err != nil {
		return "", err
	}
	hasOtherJob := e.overview != nil || isPublisher // A role without any job gets the grants.
	if hasOtherJob && len(w.Owners) == 0 && !isWorker {
		e.add("privileges", ResultUnknown, "",
			"role %s is not set up for a worker: to check the workers' privileges, connect as their role (%s describes it)",
			e.server.Role, manual.URL+"roles.md#worker")
		return "", nil
	}
	e.add("privileges", ResultProblem, strings.Join(missing, "; ")+";",
		"role %s is missing %s that a worker needs", e.server.Role, screen.Count(len(missing), "privilege"))
	return "", nil
}

func (e *Examination) checkSequence(ctx context.Context) (string, error) {
	s, err := preflight.IDSequence(ctx, e.q)
	if s.Cache > 1 {
		e.add("order", ResultProblem, fmt.Sprintf("ALTER SEQUENCE %s CACHE 1;", s.Name),
			"sessions cache %d ids at a time, so events can be reordered", s.Cache)
	}
	if s.Drawn && !s.Readable {
		e.add("order", ResultUnknown, "",
			"role %s cannot read %s: to check for ids above the sequence, connect as a worker's role",
			e.server.Role, s.Name)
	}
	return "ids are allocated one by one, so events keep their order", err
}

// checkIsolation notes a default that a worker refuses for transactional handlers.
func (e *Examination) checkIsolation(context.Context) (string, error) {
	if level := e.server.DefaultIsolation; level == "repeatable read" || level == "serializable" {
		e.add("isolation", ResultNote, "",
			"the default isolation level is %s, so a worker with TypedTx or TypedSQLTx handlers starts "+
				"only if their pool sets it to read committed", level)
	}
	return "transactional handlers run at the default isolation level", nil
}

func (e *Examination) checkTransactions(ctx context.Context) (string, error) {
	var open []eventsdb.OpenTransactionsRow
	var prepared []eventsdb.PreparedTransactionsRow
	limits := eventsdb.OpenTransactionsParams{IdleS: e.limits.IdleTransaction.Seconds(), ActiveS: e.limits.ActiveTransaction.Seconds()}
	err := batch.Do(ctx, batch.With(&open, e.q.OpenTransactions, limits), batch.With(&prepared, e.q.PreparedTransactions, limits.IdleS))
	for _, t := range open {
		activity := "has worked in one transaction for"
		if t.Idle {
			activity = "has left a transaction open for"
		}
		e.add("transactions", ResultProblem, terminateSQL(t.Pid), "session %d (%s) %s %s, which holds up VACUUM",
			t.Pid, cmp.Or(screen.Cut(t.Application, 20, true), t.UserName), activity, screen.Duration(seconds(t.OpenS)))
	}

	for _, t := range prepared {
		e.add("transactions", ResultProblem, fmt.Sprintf("ROLLBACK PREPARED %s;     or commit it",
			words.SQLLiteral(t.Gid)),
			"a transaction of %s was prepared %s ago, and holds up VACUUM", t.Owner, screen.Duration(seconds(t.OpenS)))
	}

	if err == nil && len(open)+len(prepared) == 0 && !e.server.SeesAll {
		e.add("transactions", ResultUnknown, e.monitorGrant(),
			"role %s does not see how long the transactions of others are open", e.server.Role)
	}
	return "no transaction is old enough to hold up VACUUM", err
}

func (e *Examination) checkReplicationSlots(ctx context.Context) (string, error) {
	slots, err := e.q.IdleSlots(ctx)
	for _, s := range slots {
		if s.Bytes >= e.limits.SlotBytes || s.Rows {
			e.add("replication", ResultProblem, fmt.Sprintf("SELECT pg_drop_replication_slot(%s);",
				words.SQLLiteral(s.Name)),
				"nobody reads replication slot %s, which keeps %s of log. Start its consumer again, or if that is gone permanently:",
				s.Name, formatBytes(s.Bytes))
		}
	}
	return "no replication slot is abandoned", err
}

func (e *Examination) checkIndexes(ctx context.Context) (string, error) {
	indexes, err := e.q.IndexSizes(ctx)
	for _, i := range indexes {
		if i.Bytes >= e.limits.IndexBytes && i.Entries >= 0 && float64(i.Bytes) >= e.limits.IndexBytesPerEntry*i.Entries {
			e.add("indexes", ResultProblem, fmt.Sprintf("REINDEX INDEX CONCURRENTLY events.%s;",
				pgx.Identifier{i.Name}.Sanitize()),
				"index %s has %s for %.0f entries", i.Name, formatBytes(i.Bytes), i.Entries)
		}
	}
	return "no index is invalid or bloated", err
}

// checkRetention notes events that have outlived the retention. They are not a problem, because a
// team may keep them on purpose.
func (e *Examination) checkRetention(ctx context.Context) (string, error) {
	if e.overview == nil { // Another check reports the reason.
		return "", nil
	}
	days, err := e.q.OldestPublishedDays(ctx, daily.Sample)
	if err != nil {
		return "", err
	}
	retention := (*flagtype.Duration)(&e.limits.Retention).String()
	if days*24 > e.limits.Retention.Hours()+daily.Grace.Hours() {
		e.add("retention", ResultNote, "outbox archive --dry-run --older-than "+retention,
			"the table keeps events from %.0f days ago, and grows unless an archive runs (%s explains how). "+
				"If your retention is longer than %s, pass --retention. To count the events that can be deleted:",
			days, manual.URL+"retention.md", retention)
	}
	return "the oldest events have not outlived the retention", nil
}

// formatBytes returns a number of bytes with a unit.
func formatBytes(n int64) string {
	units := []string{"bytes", "KiB", "MiB", "GiB", "TiB"}
	value := float64(n)
	unit := 0
	for ; value >= 1024 && unit < len(units)-1; unit++ {
		value /= 1024
	}
	if value >= 100 { // %.3g would use an exponent for values that round to 1000 or more.
		return fmt.Sprintf("%.0f %s", value, units[unit])
	}
	return fmt.Sprintf("%.3g %s", value, units[unit])
}

func (e *Examination) checkClock(ctx context.Context) (string, error) {
	began := time.Now()
	now, err := e.q.ServerTime(ctx)
	behind := now.Time.Sub(began.Add(time.Since(began) / 2))
	side := "behind"
	if behind < 0 {
		side = "ahead of"
	}
	if err == nil && behind.Abs() >= e.limits.ClockSkew {
		e.add("clock", ResultProblem, "timedatectl set-ntp true",
			"this machine's clock is %s %s the database's: signatures may be rejected",
			screen.Duration(behind.Abs()), side)
	}
	return "this machine's clock agrees with the database's", err
}

// checkStartup runs a worker's startup checks. It omits errors that other checks have reported.
func (e *Examination) checkStartup(ctx context.Context) (string, error) {
	_, err := preflight.Check(ctx, e.Conn, preflight.Needs{}, zerolog.Nop())
	schemaReported := slices.ContainsFunc(e.Findings, func(f Finding) bool {
		return f.Check == "schema" && f.Result == ResultProblem
	})
	switch {
	case err == nil:
		return "the schema and the role pass a worker's startup checks", nil
	case errors.Is(err, audit.ErrPrivileges), schemaReported && errors.Is(err, preflight.ErrNotMigrated):
	default:
		e.add("start", ResultProblem, "", "no worker starts: %s", cli.ErrorLine(ctx, e.main.Explain(err)))
	}
	return "", nil
}
