package main

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/catalogue"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/words"
)

func newCatalogueCommand(a *app) *cobra.Command {
	var db databaseFlags
	var check bool
	cmd := &cobra.Command{
		Use:   "catalogue [FILE …]",
		Short: "List the events of services, and find changes that break subscribers",
		Long: `Write a page about the events of services: what they are about, their data, who publishes them and who gets them.

What services define comes from files that their tests keep (see docs/catalogue.md). Publishers and subscribers come from the
database, if there is an address: those of the last 30 days. "-" is standard input.

--check compares a file before and after a change, and looks at no database. The exit code is 1 if a subscriber that has the
old definitions would not understand the new events, or if the check cannot tell.`,
		Example: `  outbox catalogue events.json > EVENTS.md
  outbox catalogue                                     what the database has seen
  outbox catalogue shop/events.json billing/events.json -o asyncapi
  git show origin/main:events.json | outbox catalogue --check - events.json`,
		Args: cobra.ArbitraryArgs,
	}
	output := choiceFlag(cmd, "output", "o", "markdown", "the output format", "markdown", "asyncapi")
	cmd.Flags().BoolVar(&check, "check", false, "compare two files, the old one first")
	onlyAsFlags(cmd.Flags(), "check")
	db.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, files []string) error {
		if check && len(files) != 2 {
			return usageErrorf("--check needs two files: the old one, and the new one")
		}
		documents, err := a.readDocuments(files)
		if check && err == nil {
			return a.showChanges(catalogue.Check(documents[0], documents[1]))
		}
		addr, addressErr := a.address(cmd, &db)
		if len(files) == 0 || !errors.Is(addressErr, errNoDatabase) {
			err = errors.Join(err, addressErr)
		}
		if err != nil {
			return err
		}
		all := catalogue.Merge(documents...)
		if len(files) == 0 {
			all, _ = catalogue.New(addr.database()) // without definitions nothing can be wrong
		}
		if addr != nil {
			if err := a.addSeen(cmd.Context(), addr, all); err != nil {
				return err
			}
		}
		if output.value == "asyncapi" {
			return outputError(screen.WriteJSON(a.stdout, all.JSON()))
		}
		return a.printf("%s", all.Markdown())
	}
	return cmd
}

// readDocuments reads files, or returns everything that is wrong with them.
func (a *app) readDocuments(files []string) (documents []*catalogue.Document, err error) {
	for _, name := range files {
		read := func() ([]byte, error) { return input.ReadFile(name, catalogue.MaxBytes) }
		if name == "-" {
			read = func() ([]byte, error) { return input.Read(a.stdin, catalogue.MaxBytes) }
		}
		text, problem := read()
		problem = withoutPath(problem)
		if problem == nil && len(input.Trim(text)) == 0 {
			problem = errors.New("it is empty")
		}
		var d *catalogue.Document
		if problem == nil {
			d, problem = catalogue.Parse(text)
		}
		if problem != nil {
			err = errors.Join(err, usageErrorf("%s: %w", quoteFile(name), problem))
		}
		documents = append(documents, d)
	}
	return documents, err
}

// quoteFile shows the name of a file that exists. Any other name may be an address by mistake.
func quoteFile(name string) string {
	if _, err := os.Stat(name); err == nil {
		return strconv.Quote(name)
	}
	return quoteValue(name)
}

func (a *app) addSeen(ctx context.Context, addr *address, to *catalogue.Document) error {
	return addr.withOutbox(ctx, queryTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		types, _, err := admin.Catalogue(ctx, conn)
		if err == nil && len(types) == 0 {
			a.warn("no worker of database "+addr.database()+" has seen an event in the last 30 days", nil)
		}
		to.AddSeen(types)
		return err
	})
}

func (a *app) showChanges(c catalogue.Changes) error {
	var text strings.Builder
	place := a.screen()
	for _, change := range c.Breaks {
		text.WriteString(place.Paint(screen.Bad, "breaks") + "  " + words.Clean(change) + "\n")
	}
	for _, change := range c.Unknown {
		text.WriteString(place.Paint(screen.Bad, "unknown") + " " + words.Clean(change) + "\n")
	}
	for _, change := range c.Notes {
		text.WriteString(place.Paint(screen.Waits, "note") + "    " + words.Clean(change) + "\n")
	}
	if text.Len() == 0 {
		text.WriteString("no subscriber breaks\n")
	}
	err := a.printf("%s", &text)
	if n := len(c.Breaks); n > 0 && err == nil {
		err = errors.New(counted(n, "change") + " would break subscribers")
	}
	if n := len(c.Unknown); n > 0 && err == nil {
		err = errors.New("subscribers may break: the check cannot judge " + counted(n, "place"))
	}
	return err
}
