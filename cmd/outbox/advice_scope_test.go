//go:build unix

package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/status"
)

// adviceRow is a command that status, doctor or the console suggests. It is followed in a
// [brokenOutbox].
type adviceRow struct {
	name    string
	kind    status.ProblemKind // empty for a finding of doctor
	command string             // a part of the command, or the link of the console's button

	subscriber, about string   // select among several problems: see [brokenOutbox.suggested]
	own               []string // the deliveries of the problem; no other one may change
	sql               string   // causes the problem, if the brokenOutbox lacks it
	cause             func(*brokenOutbox)
	follow            func(b *brokenOutbox, command string) // defaults to [drill.follow]
}

var adviceRows = []adviceRow{
	{name: "group is down", kind: status.ProblemDown, command: "outbox group forget", about: "search", own: []string{"search/mail Paid"}},
	{name: "missing", kind: status.ProblemMissing, command: "outbox subscriber forget", subscriber: "-audit", own: []string{"-audit Audited"}},
	{
		name: "dropped type", kind: status.ProblemAwaited, command: "outbox group forget-standby", subscriber: "ledger", about: "dropped",
		own: []string{"ledger " + refund},
	},
	{
		name: "canary whose pattern covers a dropped type", kind: status.ProblemAwaited, command: "outbox group forget-standby",
		subscriber: "mail", about: "standby", own: []string{"mail VoucherUsed"},
	},
	{
		name: "canary beside a dropped type", kind: status.ProblemAwaited, command: "outbox group forget-standby",
		subscriber: "ledger", about: "standby", own: []string{"ledger VoucherUsed"},
	},
	{name: "failing", kind: status.ProblemFailing, command: "outbox events retry", subscriber: "mail", about: "Bounced", own: []string{"mail Bounced"}},
	{
		name: "failing, in the console", kind: status.ProblemFailing, command: "confirm?do=retry", subscriber: "mail", about: "Bounced",
		own: []string{"mail Bounced"}, follow: (*brokenOutbox).press,
	},
	{name: "paused", kind: status.ProblemPaused, command: "outbox resume", subscriber: "-report", own: []string{"-report Paid"}},
	{
		name: "paused, in the console", kind: status.ProblemPaused, command: "confirm?do=resume", subscriber: "-report",
		own: []string{"-report Paid"}, follow: (*brokenOutbox).press,
	},
	{
		name: "replaying", kind: status.ProblemReplaying, command: "outbox events pass", subscriber: "ledger", own: []string{},
		cause: (*brokenOutbox).replayWithoutWorker,
		follow: func(b *brokenOutbox, command string) {
			b.follow(command)
			b.stop = b.start(b.group, runningRelease)
		},
	},
	{
		name: "own poller", kind: status.ProblemSlow, command: "outbox subscriber forget", about: groups.OwnPoller,
		sql: "UPDATE events.outbox SET occurred_at = now() - interval '1 hour' WHERE event_type = 'Audited'",
	},
	{
		name: "locked table", kind: status.ProblemLocked, command: "pg_terminate_backend",
		cause: func(b *brokenOutbox) { b.session("deploy", "BEGIN; LOCK events.outbox IN SHARE MODE") },
	},
	{name: "queue of locks", kind: status.ProblemLocked, command: "pg_cancel_backend", cause: (*brokenOutbox).queueLock},
	{
		name: "read-only", kind: status.ProblemReadOnly, command: "ALTER DATABASE",
		cause: func(b *brokenOutbox) {
			b.db.Exec(b.t, "ALTER DATABASE "+b.db.Name+" SET default_transaction_read_only = on")
		},
	},
	{
		name: "invalid index", kind: status.ProblemInvalidIndex, command: "INDEX CONCURRENTLY",
		sql: "UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'events.outbox_dead_idx'::regclass",
	},
	{name: "damaged schema", command: "outbox migrate up", sql: "DROP TRIGGER outbox_notify ON events.outbox"},
	{name: "cached ids", command: "ALTER SEQUENCE", sql: "ALTER SEQUENCE events.outbox_id_seq CACHE 100"},
	{
		name: "notifications off", command: "outbox migrate notify",
		cause: func(b *brokenOutbox) { outboxOn(b.t, b.db, "migrate", "notify", "off").succeeds(b.t) },
	},
}

// These problems and commands have no row, because they need a server, a role or a process of their
// own. A drill follows each of them. No test checks that, so write the drill before you add one.
var (
	drilledKinds = []status.ProblemKind{
		status.ProblemStuck, status.ProblemWorker, status.ProblemConnections, status.ProblemMarks, status.ProblemDegraded,
		status.ProblemAway,
	}
	drilledCommands = []string{
		"&& kill", "kill -9", "outbox protect", "outbox reset-copy", "outbox audit create", "ROLLBACK PREPARED",
		"ALTER SYSTEM", "ALTER ROLE", "ALTER TABLE", "GRANT", "CREATE POLICY", "pg_drop_replication_slot",
		"outbox pause", "&& outbox",
	}
)

// harmlessCommands change no event that a subscriber waits for.
var harmlessCommands = []string{
	"outbox status", "outbox doctor", "outbox catalogue", "outbox events list", "outbox events show", "outbox dead list",
	"outbox group list", "outbox subscriber list", "outbox scheduled list", "outbox archive --dry-run", "timedatectl",
	"outbox run", "outbox publish", // Only an outbox without a subscriber or an event suggests them.
}

// harmlessKinds are the problems for which only harmlessCommands are suggested.
var harmlessKinds = []status.ProblemKind{
	status.ProblemDead, status.ProblemThrottled, status.ProblemDiffering, status.ProblemStarting,
	status.ProblemStopping, status.ProblemOverdue, status.ProblemWithdrawn, status.ProblemHold,
}

// A suggested command affects only the events of its problem.
func TestAdviceAffectsOnlyItsProblem(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, row := range adviceRows {
		names := []string{"shop"}
		if row.own != nil {
			names = append(names, "") // There, an argument can begin with a dash.
		}
		for _, group := range names {
			t.Run(row.name+"/"+cmp.Or(group, "unnamed"), func(t *testing.T) {
				t.Parallel()
				row.run(newBrokenOutbox(t, group, row.about == groups.OwnPoller))
			})
		}
	}
}

func (row adviceRow) run(b *brokenOutbox) {
	others := b.problems()
	if row.sql != "" {
		b.db.Exec(b.t, row.sql)
	}
	if row.cause != nil {
		row.cause(b)
	}
	solved, command := b.advice(row)
	b.t.Log(command)
	b.broken.Store(false)
	if row.follow != nil {
		row.follow(b, command)
	} else {
		b.follow(command)
	}

	b.wantProblems(slices.DeleteFunc(others, func(p string) bool { return p == solved }))
	b.wantRetriesPostponed(row.own)
	b.mend()
	b.wantDelivered(row.own)
}

// replayWithoutWorker stops the running release, and replays the ledger's events.
func (b *brokenOutbox) replayWithoutWorker() {
	b.stop()
	outboxOn(b.t, b.db, "subscriber", "replay", "--yes", "--since", "1d", groups.Stored(b.group, "ledger")).succeeds(b.t)
}

// queueLock makes a migration wait for its lock behind a report.
func (b *brokenOutbox) queueLock() {
	b.session("report", "BEGIN; SELECT count(*) FROM events.outbox")
	deploy := b.session("deploy", "SELECT")
	var migration sync.WaitGroup
	migration.Go(func() { _, _ = deploy.Exec(b.t.Context(), "ALTER TABLE events.outbox ADD tenant text") })
	b.t.Cleanup(migration.Wait) // The test's context ends first.
}

// adviceSources lists the files that write advice.
var adviceSources = regexp.MustCompile(`^\.\./\.\./(internal/operate/(status/|inspect/scheduled\.go|actions/(adoption|awaited|cancel))|` +
	`cmd/outbox/internal/(status|doctor)/|internal/pg/incident/|internal/worker/preflight/obstacles|console/overview)`)

// otherCommands matches the SQL, shell commands and console links that can change something.
var otherCommands = regexp.MustCompile(`pg_[a-z_]+_(backend|slot)|INDEX CONCURRENTLY|\b(ALTER|CREATE|DROP|ROLLBACK) [A-Z]+|` +
	`\b(GRANT|REVOKE|TRUNCATE|DELETE|UPDATE|timedatectl)\b|&& \w+|confirm\?do=\w+`)

// TestAdviceHasRows fails for a kind of problem or a suggested command that adviceRows lacks.
func TestAdviceHasRows(t *testing.T) {
	t.Parallel()
	for _, kind := range problemKinds(t) {
		hasRow := slices.ContainsFunc(adviceRows, func(row adviceRow) bool { return row.kind == kind })
		if !hasRow && !slices.Contains(harmlessKinds, kind) && !slices.Contains(drilledKinds, kind) {
			t.Errorf("add the problem %q to adviceRows", kind)
		}
	}

	// The first three are parts of a row's statement, of a sentence, or of a drilled GRANT.
	known := slices.Concat([]string{"DROP CONSTRAINT", "CREATE INDEX", "pg_signal_backend"}, harmlessCommands, drilledCommands)
	for _, row := range adviceRows {
		known = append(known, row.command)
	}
	for _, file := range sourceFiles(t, "../..") {
		if !adviceSources.MatchString(file) {
			continue
		}
		for _, command := range commandsIn(t, file) {
			if !slices.Contains(known, command) {
				t.Errorf("%s suggests %q: add it to adviceRows", file, command)
			}
		}
	}
}

// visitNodes calls visit for each node of a Go file.
func visitNodes(t *testing.T, file string, visit func(ast.Node)) {
	t.Helper()
	parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(parsed) {
		visit(node)
	}
}

// stringOf returns the value of a string literal, or "" for any other node.
func stringOf(node ast.Node) (text string) {
	if literal, ok := node.(*ast.BasicLit); ok {
		text, _ = strconv.Unquote(literal.Value)
	}
	return text
}

func problemKinds(t *testing.T) (kinds []status.ProblemKind) {
	t.Helper()
	for _, file := range sourceFiles(t, "../../internal/operate/status") {
		visitNodes(t, file, func(node ast.Node) {
			if spec, ok := node.(*ast.ValueSpec); ok && fmt.Sprint(spec.Type) == "ProblemKind" {
				kinds = append(kinds, status.ProblemKind(stringOf(spec.Values[0])))
			}
		})
	}
	if len(kinds) == 0 {
		t.Fatal("package status declares no ProblemKind")
	}
	return kinds
}

var outboxCommand = regexp.MustCompile(`\boutbox ([a-z][a-z -]*)`)

// commandsIn returns the commands in the string literals of a Go file, without their arguments.
func commandsIn(t *testing.T, file string) (commands []string) {
	t.Helper()
	root := newRootCommand(&cli.App{})
	visitNodes(t, file, func(node ast.Node) {
		// The console builds a link with url.Values.
		if call, ok := node.(*ast.CallExpr); ok && strings.Contains(file, "console") && len(call.Args) == 2 && stringOf(call.Args[0]) == "do" {
			commands = append(commands, "confirm?do="+stringOf(call.Args[1]))
		}
		text := stringOf(node)
		commands = append(commands, otherCommands.FindAllString(text, -1)...)
		for _, match := range outboxCommand.FindAllStringSubmatch(text, -1) {
			cmd, args, _ := root.Find(strings.Fields(match[1]))
			switch {
			case cmd == root: // a sentence about the outbox
			case slices.Contains(args, "--dry-run"):
				commands = append(commands, cmd.CommandPath()+" --dry-run")
			default:
				commands = append(commands, cmd.CommandPath())
			}
		}
	})
	return commands
}
