package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/measure/report"
	"github.com/outbox/outbox/internal/lib/release"
	"github.com/outbox/outbox/internal/pg/errtext"
)

const (
	// defaultBenchBudget is the default of --for.
	defaultBenchBudget = 18 * time.Second
	// minBenchBudget is the shortest time with useful results.
	minBenchBudget = time.Second
)

// benchFlags are the flags of `outbox bench`.
type benchFlags struct {
	database database.Flags
	budget   flagtype.Duration
	html     string
	output   *flagtype.Choice
}

// NewBenchCommand returns `outbox bench`.
func NewBenchCommand(app *cli.App) *cobra.Command {
	f := &benchFlags{budget: flagtype.Duration(defaultBenchBudget)}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark the outbox against plain PostgreSQL on your server",
		Long: `Measure the outbox on your own server: the time from commit to handler, how fast a
backlog is drained, the overhead for publishers, and the cost of an idle worker.

Each figure but the last is compared with a baseline (the floor): a minimal program with the same
effect, measured in the same run. Absolute figures depend on the machine. The ratio shows the
outbox's overhead.

It takes about a minute, most of it for setting up. It works in temporary databases
(outbox_bench_...), and drops them afterwards, even after Ctrl-C. So the role needs CREATEDB. Other
users of the server will notice the load. The connection URL must not point to a transaction
pooler.`,
		Example: `  outbox bench --database-url postgres://me:secret@db.example.com/postgres
  outbox bench --html report.html          the same with charts
  outbox bench -o json | jq '.results[] | {name, ratio: .figures[0].ratio}'`,
		Args: cli.NoArguments,
	}

	f.database.Add(cmd)
	flags := cmd.Flags()
	flags.Var(&f.budget, "for", "roughly how long to measure, excluding setup")
	flags.StringVar(&f.html, "html", "", "also write a page with charts to this `file`")
	f.output = flagtype.AddChoice(cmd, "output", "o", "text", "the output format", "text", "json")
	cli.MarkFlagOnly(flags, "for", "html")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return runBench(app, cmd, f) }
	return cmd
}

func runBench(app *cli.App, cmd *cobra.Command, f *benchFlags) error {
	target, targetErr := database.Resolve(app, cmd, &f.database)
	var budgetErr error
	if time.Duration(f.budget) < minBenchBudget {
		budgetErr = cli.UsageErrorf("--for %s is less than %s", &f.budget, minBenchBudget)
	}
	page, pageErr := createHTMLFile(cmd, f.html)
	defer page.discard()
	if err := errors.Join(targetErr, budgetErr, pageErr); err != nil {
		return err
	}
	r, err := measureServer(cmd.Context(), app, target, time.Duration(f.budget))
	if ctxErr := cmd.Context().Err(); err != nil && ctxErr != nil {
		return ctxErr // the interrupt caused err
	}
	if err != nil {
		return explainTemporary(err, target, "bench")
	}
	r.Command = "outbox bench --for " + f.budget.String()
	return errors.Join(page.write(r), cli.OutputError(WriteBenchReport(app.Stdout, r, f.output.Value)))
}

func measureServer(
	ctx context.Context,
	app *cli.App,
	target *database.Target,
	budget time.Duration,
) (r report.Report, err error) {
	config := target.Config.Copy()
	config.ConnConfig = target.ConnConfig("bench")
	server := measure.NewServer(config)
	if err := server.CheckPrivileges(ctx); err != nil {
		return r, err
	}
	r.Environment, err = server.Environment(ctx, release.Version)
	if err != nil {
		return r, err
	}
	progress := func(string, float64) {}
	if screen.IsTerminal(app.Stderr) {
		progress = func(name string, done float64) {
			fmt.Fprintf(app.Stderr, "%s%3.0f %%  %s", screen.ClearLine, 100*done, name)
		}
		defer fmt.Fprint(app.Stderr, screen.ClearLine)
	}
	r.Results, err = measure.RunQuick(ctx, server, budget, progress)
	return r, err
}

// WriteBenchReport writes r as JSON if output is "json", and as text otherwise.
func WriteBenchReport(w io.Writer, r report.Report, output string) error {
	if output == "json" {
		return cli.WriteJSON(w, r)
	}
	return r.WriteText(w)
}

// explainTemporary explains the errors of commands that work in temporary databases.
func explainTemporary(err error, target *database.Target, command string) error {
	user := target.Config.ConnConfig.User
	switch {
	case errors.Is(err, measure.ErrCreateDB):
		return database.Explainf(err,
			"user %q may not create databases, and %s works in temporary ones: ALTER ROLE %s CREATEDB, or use another user in %s",
			user, command, pgx.Identifier{user}.Sanitize(), target.Source)
	case errors.Is(err, outbox.ErrPooled), errtext.LostStatement(err):
		return database.Explainf(err, "%s leads through a pooler: use the server's direct address in %s",
			target.Server(), target.Source)
	}
	return target.Explain(database.ExplainPrivilege(err, user))
}

// htmlFile is the output file of --html. It is renamed into place when it is complete. A nil
// *htmlFile does nothing.
type htmlFile struct {
	path string
	file *os.File // a temporary file in the same folder
}

// createHTMLFile creates the temporary file, so that an invalid path fails before the measurement.
func createHTMLFile(cmd *cobra.Command, path string) (*htmlFile, error) {
	if !cmd.Flags().Changed("html") {
		return nil, nil
	}
	if path == "" {
		return nil, cli.UsageErrorf("--html is empty")
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil, cli.UsageErrorf("--html: %s is a folder", path)
	}
	folder := filepath.Dir(path)
	if info, err := os.Stat(folder); err != nil || !info.IsDir() {
		return nil, cli.UsageErrorf("--html: there is no folder %s", folder)
	}
	file, err := os.CreateTemp(folder, ".outbox-bench-*.html")
	if err != nil {
		err = cli.WithoutPath(err) // Omit the name of the temporary file.
		return nil, fmt.Errorf("--html: cannot write to folder %s: %w", folder, err)
	}
	return &htmlFile{path, file}, nil
}

func (p *htmlFile) write(r report.Report) error {
	if p == nil {
		return nil
	}
	writeErr := r.WriteHTML(p.file)
	chmodErr := p.file.Chmod(0o644)
	closeErr := p.file.Close()
	err := errors.Join(writeErr, chmodErr, closeErr)
	if err == nil {
		err = os.Rename(p.file.Name(), p.path)
	}
	if err != nil {
		return fmt.Errorf("--html: %w", err)
	}
	return nil
}

// discard removes the temporary file. After a successful write, both steps fail harmlessly.
func (p *htmlFile) discard() {
	if p != nil {
		_ = p.file.Close()
		_ = os.Remove(p.file.Name())
	}
}
