package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Exit codes.
const (
	exitClean      = 0
	exitFailure    = 1
	exitUsage      = 2
	exitWaiting    = 3   // --wait has ended before the events did
	exitBusy       = 75  // EX_TEMPFAIL: --once has met another worker
	exitReaderLeft = 141 // 128 + SIGPIPE
)

// app is the process around a command.
type app struct {
	environment    map[string]string
	stdin          io.Reader
	stdout, stderr io.Writer
	help           bytes.Buffer // what cobra prints, which drops errors of writing
	args           []string

	fromEnvironment map[string]bool // the flags that a variable has set, by name
	started         bool            // the command line was right, and the command has begun
}

// run runs one command line and returns the exit code. pgx and OpenTelemetry do not see environ:
// they read PG* and OTEL_* from the process.
func run(ctx context.Context, args, environ []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := &app{
		args: args, environment: parseEnvironment(environ), fromEnvironment: make(map[string]bool),
		stdin: stdin, stdout: stdout, stderr: stderr,
	}
	root := newRootCommand(a)
	root.SetArgs(append([]string{}, args...)) // nil would mean os.Args
	cmd, err := root.ExecuteContextC(pgsession.WithOwnCallbacks(ctx))
	if err == nil && a.help.Len() > 0 {
		a.started, err = true, a.printf("%s", &a.help)
	}
	return a.exit(ctx, cmd, err)
}

func parseEnvironment(environ []string) map[string]string {
	variables := make(map[string]string, len(environ))
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		variables[name] = value
	}
	return variables
}

// newRootCommand returns the whole program. A new command is a function here and a file of its own.
func newRootCommand(a *app) *cobra.Command {
	root := &cobra.Command{
		Use:   "outbox",
		Short: "A transactional outbox for PostgreSQL",
		Long: `Outbox delivers events from PostgreSQL once their transaction has committed: at least once, and in order per
aggregate.`,
		Example: `  outbox demo                   see it work, in a temporary database

  export DATABASE_URL=postgres://app:secret@db.example.com/billing
  outbox migrate up             create the table
  outbox run --sink stdout      print events as they are committed
  outbox run --sink https://example.com/events       or post them
  outbox status                 what waits, what failed, who works
  outbox doctor                 what is wrong, and what to do`,
		Version:       buildVersion(),
		SilenceUsage:  true,
		SilenceErrors: true,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			err := a.readEnvironment(cmd)
			a.reportUnknownVariables(cmd)
			a.started = err == nil
			return err
		},
	}
	root.SetIn(a.stdin)
	root.SetOut(&a.help)
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(a.flagErrors)
	root.SetVersionTemplate("outbox {{.Version}}\n")
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		a.help.WriteString(helpText(cmd, min(cmp.Or(a.screen().Width, helpWidth), helpWidth)))
	})
	under(root, "Is it healthy, and what happened?", newStatusCommand(a), newTailCommand(a), newEventsCommand(a), newDeadCommand(a), newDoctorCommand(a), newConsoleCommand(a), newCatalogueCommand(a))
	under(root, "Deliver, receive and publish:", newRunCommand(a), newReceiveCommand(a), newSinksCommand(a), newPublishCommand(a), withRateFlag(newDemoCommand(a)), newBenchCommand(a))
	under(root, "Operate:", newPauseCommand(a), newResumeCommand(a), newSubscriberCommand(a), newGroupCommand(a), newScheduledCommand(a), newArchiveCommand(a), newEraseCommand(a), newAuditCommand(a))
	under(root, "Set up:", newMigrateCommand(a), newResetCopyCommand(a), newVersionCommand(a))
	root.AddCommand(newDeprecatedListCommand(a))
	root.SetCompletionCommandGroupID("Set up:")
	root.SetHelpCommand(newHelpCommand())
	root.InitDefaultCompletionCmd()
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		group(completion) // cobra itself accepts any shell there
	}
	visitFlags(root, func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = boolean{f.Value}
		}
	})
	return root
}

// under adds commands that the help of root lists under a title.
func under(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, cmd := range commands {
		cmd.GroupID = title
	}
	root.AddCommand(commands...)
}

// group makes cmd a command that only holds others.
func group(cmd *cobra.Command, children ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(children...)
	var names []string
	for _, child := range cmd.Commands() {
		names = append(names, child.Name())
	}
	cmd.Args = noArguments
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return usageErrorf("%s needs one of the commands %s", commandName(cmd), strings.Join(names, ", "))
	}
	return cmd
}

// newHelpCommand replaces cobra's own, which succeeds for a command that does not exist.
func newHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [command]",
		Short: "Help about any command",
		RunE: func(cmd *cobra.Command, args []string) error {
			topic, rest, err := cmd.Root().Find(args)
			if err != nil || len(rest) > 0 {
				return unknownCommand(topic, args)
			}
			topic.InitDefaultHelpFlag()
			return topic.Help()
		},
	}
}

// commandName returns the name of a command without the program's.
func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return usageErrorf("%s takes flags only, and got the argument %s", commandName(cmd), quoteValue(args[0]))
}

// usageError is a wrong command line or environment.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }
func (e *usageError) Unwrap() error { return e.err }

func usageErrorf(format string, args ...any) error {
	return &usageError{fmt.Errorf(format, args...)}
}

// exitError is an error with an exit code of its own.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }
func (e *exitError) Unwrap() error { return e.err }

// exit reports err, the end of cmd, in one line and returns the exit code.
func (a *app) exit(ctx context.Context, cmd *cobra.Command, err error) int {
	if err == nil {
		return exitClean
	}
	if readerLeft(err) {
		return exitReaderLeft
	}
	code := exitFailure
	if _, usage := errors.AsType[*usageError](err); usage || !a.started {
		code = exitUsage
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		code = e.code
	}
	if !a.started {
		if unknown := unknownCommand(cmd, a.args); unknown != nil {
			err = unknown
		}
	}
	fmt.Fprintf(a.stderr, "outbox: %s\n", oneLine(ctx, err))
	return code
}

// oneLine returns the text of err in one line, without the program's name.
func oneLine(ctx context.Context, err error) string {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) && !errors.Is(err, admin.ErrCommitUnknown) {
		return "interrupted"
	}
	return strings.TrimPrefix(errtext.OneLine(err.Error()), "outbox: ")
}

// unknownCommand returns an error if args name no command, and else nil. Cobra itself complains
// about the first unknown flag after the name.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if cmd == nil || !cmd.HasSubCommands() {
		return nil
	}
	if _, rest, err := cmd.Root().Find(args); err == nil {
		args = rest
	}
	for _, arg := range args {
		if strings.HasPrefix(arg, "-") {
			continue
		}
		cmd.SuggestionsMinimumDistance = 2
		hint := ""
		if similar := cmd.SuggestionsFor(arg); len(similar) > 0 {
			for i, name := range similar { // `outbox retry` means `outbox events retry`
				if below, _, err := cmd.Find([]string{name, arg}); err == nil && below.Name() == arg && arg != name {
					similar[i] = name + " " + arg
				}
			}
			hint = ", did you mean " + strings.Join(similar, " or ") + "?"
		}
		return usageErrorf("unknown command %s%s: see `%s --help`", quoteValue(arg), hint, cmd.CommandPath())
	}
	return nil
}

// secretLike finds an address, a host with a path, user:password, and a webhook's secret.
var secretLike = regexp.MustCompile(`[@=]|://|whsec_|[\w-]\.[\w-]+/|:\d+/|\pL:[^\s\d]`)

// quoteValue quotes a text of the user, unless it could contain a password or a secret.
func quoteValue(value string) string {
	if secretLike.MatchString(strings.Replace(value, "localhost:", ":", 1)) {
		return "(not shown)"
	}
	return fmt.Sprintf("%q", value)
}
