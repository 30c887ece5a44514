package retention

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/complete"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/erase"
	"github.com/outbox/outbox/internal/operate/inspect"
)

const eraseLimitations = `Erase does not reach archive files, backups, logs, brokers, receivers,
your own tables, or events of other aggregates.`

// eraser is one call of `outbox erase`.
type eraser struct {
	app         *cli.App
	aggregate   string
	dryRun, yes bool
}

// NewEraseCommand returns `outbox erase`.
func NewEraseCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "erase --aggregate TYPE/ID",
		Short: "Delete all data of one aggregate, such as a customer",
		Long: `Delete all data of one aggregate, such as a customer. The command shows the rows of
each table and asks first. It keeps no copy.

It deletes the aggregate's events, delivered or not, its scheduled events, the rejected incoming
messages that name it or have its type and key in their attributes, and their error texts and stack
traces. It also deletes their copies in the audit, in events.outbox_discarded, and in every table
that was used with --to. It records who has erased which aggregate id. Running workers drop the
events that they have queued.

` + eraseLimitations + `

An aggregate without data is no error, so you can repeat an erasure. The command warns if the
database has no trace of the aggregate's type. It exits with 1 if the key then has data under a type
that is spelt almost the same.

It scans all tables of copies, and deletes in one transaction, so that no worker can copy a
half-erased event. For a large aggregate, that takes seconds. If a table of copies rejects the
deletion, the command erases the rest, names that table, and exits with 1.

It deletes the planner statistics of payloads in the tables that its role owns, and exits with 1 if
any others remain. It cannot detect them if row-level security applies to its role.

A table of copies that is in a publication needs a replica identity. If it has none, the command
sets REPLICA IDENTITY FULL, or prints that statement for the table's owner. The publication then
carries each deleted row in full.`,
		Example: `  outbox erase --aggregate customer/42 --dry-run
  outbox erase --aggregate customer/42`,
	}

	e := &eraser{app: app}
	flags := cmd.Flags()
	flags.Func("aggregate", "the aggregate, as `TYPE/ID`, with its own key or its UUID", e.setAggregate)
	flags.BoolVar(&e.dryRun, "dry-run", false, "count the rows, and change nothing")
	cli.AddYesFlag(cmd, &e.yes)
	cli.MarkFlagOnly(flags, "aggregate", "dry-run")
	complete.Flag(app, cmd, "aggregate", complete.AggregateTypes)

	check := func(*cobra.Command, []string) error {
		if e.aggregate == "" {
			return cli.UsageErrorf("name one aggregate, such as --aggregate customer/42")
		}
		return nil
	}
	return database.OutboxCommand(app, cmd, check, e.run)
}

func (e *eraser) setAggregate(name string) error {
	e.aggregate = name
	var f inspect.Filter
	if err := f.SetAggregate(name); err != nil || !f.AggregateID.Valid {
		return fmt.Errorf("%s is not TYPE/ID, such as customer/42", cli.Quote(name))
	}
	// One UUID can have several types, and events.outbox does not show those of archived events.
	if f.AggregateType == "" {
		return fmt.Errorf("erase needs TYPE/ID: to see the type, run `outbox events list --state all -o wide --aggregate %s`",
			f.AggregateID.UUID)
	}
	return nil
}

func (e *eraser) run(ctx context.Context, conn *pgx.Conn) error {
	if err := e.checkSpelling(ctx, conn); err != nil {
		return err
	}
	if err := e.checkType(ctx, conn); err != nil {
		return cli.NothingChanged(ctx, err)
	}
	if e.dryRun || !e.yes {
		if confirmed, err := e.preview(ctx, conn); !confirmed {
			return err
		}
	}
	done, err := admin.Erase(ctx, conn, e.aggregate, admin.EraseOptions{By: cli.Operator()})
	switch {
	case err != nil && done.Rows() == 0:
		return cli.NothingChanged(ctx, err)
	case e.yes:
		return errors.Join(err, e.report("erased", done))
	}
	return errors.Join(err, e.app.Printf("%s\n", e.summary("erased", done)))
}

// checkSpelling rejects a name with surrounding white space or quotes if it matches no data. The
// command does not trim the name itself, because "42 " and "42" can be two customers.
func (e *eraser) checkSpelling(ctx context.Context, conn *pgx.Conn) error {
	parts := strings.Split(values.Bare(e.aggregate), "/")
	for i, part := range parts {
		parts[i] = values.Bare(string(input.Trim([]byte(part))))
	}
	tidy := strings.Join(parts, "/")
	if tidy == e.aggregate || !findsNothing(ctx, conn, e.aggregate) {
		return nil
	}
	return cli.UsageErrorf("found no data of %s, which has white space or quotes: did you mean %s?",
		cli.Quote(e.aggregate), cli.Quote(tidy))
}

// checkType rejects an unknown aggregate type if the data is under a similar one, because "found no
// data" would hide that it remains. Any other unknown type may be new, or archived.
func (e *eraser) checkType(ctx context.Context, conn *pgx.Conn) error {
	known, err := erase.KnowsType(ctx, conn, e.aggregate)
	// A message that the inbox has refused can be about an aggregate of an unknown type.
	if err != nil || known || !findsNothing(ctx, conn, e.aggregate) {
		return err
	}
	given, key, _ := strings.Cut(e.aggregate, "/")
	types, err := database.Queries(conn).EventTypes(ctx)
	if err != nil {
		return err
	}
	// No worker may have seen the type yet, so try the commonest spelling too.
	candidates := []string{strings.TrimSuffix(strings.ToLower(given), "s")}
	for _, t := range types {
		candidates = append(candidates, t.AggregateTypes...)
	}
	for _, other := range candidates {
		similar := words.EditDistance(strings.ToLower(given), strings.ToLower(other)) <= 1
		if similar && !findsNothing(ctx, conn, other+"/"+key) {
			return fmt.Errorf("no event has the aggregate type %s: did you mean %s?", cli.Quote(given), cli.Quote(other+"/"+key))
		}
	}
	e.app.Warn(fmt.Sprintf("no event has the aggregate type %s, so check its spelling with `outbox events list --state all -o wide`",
		cli.Quote(given)), nil)
	return nil
}

// findsNothing reports whether a dry run succeeds, and finds no data. The erasure itself will
// report any error.
func findsNothing(ctx context.Context, conn *pgx.Conn, aggregate string) bool {
	found, err := admin.Erase(ctx, conn, aggregate, admin.EraseOptions{DryRun: true})
	return err == nil && found.Rows() == 0
}

// preview prints the row counts, and reports whether the user confirms the erasure.
func (e *eraser) preview(ctx context.Context, conn *pgx.Conn) (confirmed bool, err error) {
	found, err := admin.Erase(ctx, conn, e.aggregate, admin.EraseOptions{DryRun: true})
	if err != nil && !errors.Is(err, admin.ErrDataRemains) {
		return false, cli.NothingChanged(ctx, err)
	}
	if printErr := e.report("found", found); printErr != nil || e.dryRun || found.Rows() == 0 {
		return false, errors.Join(err, printErr)
	}
	if !screen.IsTerminal(e.app.Stdin) {
		return false, errors.New("confirm with --yes: nothing was changed")
	}
	return e.app.Confirm(ctx, "Erase these rows permanently, including undelivered events?")
}

func (e *eraser) report(verb string, erasure admin.Erasure) error {
	table := screen.Table{Columns: []screen.Column{
		{Title: "TABLE", MinWidth: 24, CutMiddle: true},
		{Title: "ROWS", AlignRight: true},
		{Title: "PROBLEM", MinWidth: 16},
	}}
	for _, t := range erasure.Tables {
		table.Rows = append(table.Rows, []screen.Cell{
			{Text: t.Name},
			{Text: fmt.Sprint(t.Rows)},
			{Text: t.Problem, Tone: screen.Bad},
		})
	}
	return e.app.Printf("%s\n%s\n%s\n", e.app.Screen().Table(table), e.summary(verb, erasure), eraseLimitations)
}

func (e *eraser) summary(verb string, erasure admin.Erasure) string {
	if erasure.Rows() == 0 {
		return "found no data of " + cli.Quote(e.aggregate)
	}
	return fmt.Sprintf("%s %s of %s", verb, screen.Count(erasure.Rows(), "row"), words.Clean(e.aggregate))
}
