package catalogue

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/catalogue"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/status"
)

// NewCommand returns `outbox catalogue`.
func NewCommand(app *cli.App) *cobra.Command {
	var db database.Flags
	var check bool
	cmd := &cobra.Command{
		Use:   "catalogue [FILE …]",
		Short: "List the events of services, and find changes that break subscribers",
		Long: `Write a page about the events of services: their aggregates, data, publishers and
subscribers.

The definitions come from files that the services' tests maintain, as
` + manual.URL + "catalogue.md" + ` explains.
Several files are merged, and "-" is standard input.

If a database is configured, it supplies the publishers and subscribers of the event types that
workers have seen in the last 30 days, and the files are optional. The subscribers include those of
stopped groups, and those that match through a pattern. The page points out types that have no
subscriber or no definition. It also names each subscribed type or pattern that was not seen, and
suggests a similar name, unless workers have seen 1,000 types or more.

--check compares a file before and after a change, and does not use a database. Adding an event type
or a field is compatible. The exit code is 1 for the results "breaks" and "unknown":

  note     An optional field or a lift was removed, or a version was added with a lift.
  breaks   A version was added without a lift. A required field was removed, or can now be missing.
           A field has a different type, or can now be null. An event type was removed, or has a
           different aggregate type. An object lost one field and gained another, as in a rename.
  unknown  The check cannot judge a change. A field has another Go type that writes its own JSON,
           such as pgtype.Text for pgtype.Int8, or the change is in a file that another tool wrote.`,
		Example: `  outbox catalogue events.json > EVENTS.md
  outbox catalogue                                     what the database has seen
  outbox catalogue shop/events.json billing/events.json -o asyncapi
  git show origin/main:events.json | outbox catalogue --check - events.json`,
		Args: cobra.ArbitraryArgs,
	}

	output := flagtype.AddChoice(cmd, "output", "o", "markdown", "the output format", "markdown", "asyncapi")
	cmd.Flags().BoolVar(&check, "check", false, "compare two files, the old one first")
	cli.MarkFlagOnly(cmd.Flags(), "check")
	db.Add(cmd)

	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		if check && len(files) != 2 {
			return cli.UsageErrorf("--check needs two files: the old one, and the new one")
		}
		documents, err := readDocuments(app, files)
		if check && err == nil {
			return showChanges(app, catalogue.Check(documents[0], documents[1]))
		}

		target, targetErr := database.Resolve(app, cmd, &db)
		if len(files) == 0 || !errors.Is(targetErr, database.ErrNoURL) {
			err = errors.Join(err, targetErr)
		}
		if err != nil {
			return err
		}

		all := catalogue.Merge(documents...)
		if len(files) == 0 {
			all, _ = catalogue.New(target.Database()) // With no definitions, New cannot fail.
		}
		if target != nil {
			if err := addSeen(cmd.Context(), app, target, all); err != nil {
				return err
			}
		}
		if output.Value == "asyncapi" {
			return cli.OutputError(screen.WriteJSON(app.Stdout, all.JSON()))
		}
		return app.Printf("%s", all.Markdown())
	}
	return cmd
}

// readDocuments parses the catalogue files, and returns all their errors joined.
func readDocuments(app *cli.App, files []string) (documents []*catalogue.Document, err error) {
	for _, name := range files {
		read := func() ([]byte, error) { return input.ReadFile(name, catalogue.MaxBytes) }
		if name == "-" {
			read = func() ([]byte, error) { return input.Read(app.Stdin, catalogue.MaxBytes) }
		}
		text, problem := read()
		problem = cli.WithoutPath(problem)
		if problem == nil && len(input.Trim(text)) == 0 {
			problem = errors.New("it is empty")
		}
		var d *catalogue.Document
		if problem == nil {
			d, problem = catalogue.Parse(text)
		}
		if problem != nil {
			err = errors.Join(err, cli.UsageErrorf("%s: %w", quoteFile(name), problem))
		}
		documents = append(documents, d)
	}
	return documents, err
}

// quoteFile quotes the name of an existing file. Any other name goes through [cli.Quote], because
// it may be a misplaced connection URL.
func quoteFile(name string) string {
	if _, err := os.Stat(name); err == nil {
		return strconv.Quote(name)
	}
	return cli.Quote(name)
}

// addSeen adds the publishers and subscribers that the database has recorded to the document.
func addSeen(ctx context.Context, app *cli.App, target *database.Target, to *catalogue.Document) error {
	return target.WithOutbox(ctx, database.QueryTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		types, _, err := status.Catalogue(ctx, conn)
		if err != nil {
			return err
		}
		if len(types) == 0 {
			app.Warn("no worker of database "+target.Database()+" has seen an event in the last 30 days", nil)
		}
		to.AddSeen(types)
		unseen, err := status.UnseenTypes(ctx, conn)
		to.AddUnseen(unseen)
		return err
	})
}

func showChanges(app *cli.App, c catalogue.Changes) error {
	var text strings.Builder
	display := app.Screen()
	for _, change := range c.Breaks {
		text.WriteString(display.Paint(screen.Bad, "breaks") + "  " + words.Clean(change) + "\n")
	}
	for _, change := range c.Unknown {
		text.WriteString(display.Paint(screen.Bad, "unknown") + " " + words.Clean(change) + "\n")
	}

	for _, change := range c.Notes {
		text.WriteString(display.Paint(screen.Warning, "note") + "    " + words.Clean(change) + "\n")
	}
	if text.Len() == 0 {
		text.WriteString("no subscriber breaks\n")
	}

	err := app.Printf("%s", &text)
	if n := len(c.Breaks); n > 0 && err == nil {
		err = errors.New(screen.Count(n, "change") + " would break subscribers")
	}
	if n := len(c.Unknown); n > 0 && err == nil {
		err = errors.New("subscribers may break: the check cannot evaluate " + screen.Count(n, "place"))
	}
	return err
}
