package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/errtext"
	"github.com/outbox/outbox/internal/lib/preflight"
	"github.com/outbox/outbox/internal/lib/words"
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
	elsewhere    []string // the titles of the problems that only `outbox status` explains
	seesStatus   bool     // the role can read all that `outbox status` shows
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
	if err != nil {
		e.add("database", problem, "", "%s", oneLine(ctx, e.main.explain(err)))
		return
	}
	defer closeConn(ctx, conn)
	e.conn, e.q = conn, queries(conn)
	e.server, err = e.q.DoctorServer(ctx)
	if err != nil {
		e.add("database", problem, "", "%s", oneLine(ctx, e.main.explain(err)))
		return
	}
	there, _, err := readSchema(ctx, e.q)
	if there.InRecovery {
		e.add("database", problem, "", "%s is a standby: give the address of the primary", e.main.server())
		return
	}
	server, _, _ := strings.Cut(e.server.Version, " ")
	e.add("database", fine, "", "%s answers: PostgreSQL %s", e.main.server(), server)
	if err != nil {
		what, _, _ := strings.Cut(oneLine(ctx, err), ": run `")
		do := "outbox migrate up"
		if privilege := explainPrivilege(err, e.server.Role); strings.Contains(privilege.Error(), "docs/roles.md") {
			what, do = oneLine(ctx, privilege), ""
		}
		e.add("schema", problem, do, "%s", what)
		return
	}
	obstacles, _ := preflight.Obstacles(ctx, e.q, true) // the last check reports the error
	for _, check := range checks {
		before := len(e.Findings)
		for _, o := range obstacles {
			if o.Check == check.name {
				e.addObstacle(ctx, o)
			}
		}
		text, err := check.look(e, ctx)
		switch {
		case err != nil:
			e.add(check.name, unknown, "", "%s: %s", check.name, oneLine(ctx, e.main.explain(explainPrivilege(err, e.server.Role))))
		case len(e.Findings) == before && text != "":
			e.add(check.name, fine, "", "%s", text)
		}
	}
	if len(e.elsewhere) > 0 {
		e.add("events", remark, "", "see `outbox status`: %s", some(e.elsewhere))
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
