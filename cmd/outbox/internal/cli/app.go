package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// App holds the environment variables and standard streams of one invocation.
type App struct {
	Env            map[string]string
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// help buffers cobra's output, because cobra ignores write errors.
	help bytes.Buffer
	args []string

	// fromEnvironment lists the flags that an environment variable has set.
	fromEnvironment []string
	// unknownVariables lists the OUTBOX_ variables that belong to no flag of any command.
	unknownVariables []string
	// started is set once the command line has been accepted. Any earlier error is a usage error.
	started bool
}

// NewApp returns the App for one command line. environ has the form of [os.Environ].
func NewApp(args, environ []string, stdin io.Reader, stdout, stderr io.Writer) *App {
	return &App{
		Env:    parseEnvironment(environ),
		Stdin:  stdin,
		Stdout: stdout,
		Stderr: stderr,
		args:   args,
	}
}

func parseEnvironment(environ []string) map[string]string {
	variables := make(map[string]string, len(environ))
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		variables[name] = value
	}
	return variables
}

// Attach connects root to the App's streams and error messages, and makes every command read its
// environment variables before it runs.
func (a *App) Attach(root *cobra.Command) {
	root.SilenceUsage = true
	root.SilenceErrors = true
	root.SetIn(a.Stdin)
	root.SetOut(&a.help)
	root.SetErr(a.Stderr)
	root.SetFlagErrorFunc(a.flagErrors)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		err := a.ReadEnvironment(cmd)
		err = errors.Join(err, a.checkRepeatedFlags(cmd))
		a.findUnknownVariables(cmd)
		a.started = err == nil
		return err
	}
}

// Execute runs the command line, reports its error, and returns the exit code. root must have been
// passed to [App.Attach].
func (a *App) Execute(ctx context.Context, root *cobra.Command) int {
	root.SetArgs(append([]string{}, a.args...)) // nil would mean os.Args
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil && a.help.Len() > 0 {
		a.started = true
		err = a.Printf("%s", &a.help)
	}
	return a.exit(ctx, cmd, err)
}
