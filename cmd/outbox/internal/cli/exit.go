package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
)

// Exit codes.
const (
	ExitOK          = 0
	ExitFailure     = 1
	ExitUsage       = 2
	ExitWaitTimeout = 3   // --wait timed out
	ExitBusy        = 75  // EX_TEMPFAIL: --once found another worker running
	ExitBrokenPipe  = 141 // 128 + SIGPIPE
)

// UsageErrorf formats an error that makes the process exit with [ExitUsage].
func UsageErrorf(format string, args ...any) error {
	return UsageError(fmt.Errorf(format, args...))
}

// UsageError reports err, which must not be nil, as a mistake in the command line or environment.
func UsageError(err error) error { return WithExitCode(ExitUsage, err) }

// exitError is an error with a specific exit code.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return e.err.Error() }

func (e *exitError) Unwrap() error { return e.err }

// WithExitCode makes the process exit with code if a command returns the error.
func WithExitCode(code int, err error) error { return &exitError{code, err} }

// exit prints the error that cmd returned, if any, and returns the exit code.
func (a *App) exit(ctx context.Context, cmd *cobra.Command, err error) int {
	if err == nil {
		return ExitOK
	}
	if IsBrokenPipe(err) {
		return ExitBrokenPipe
	}
	code := ExitFailure
	if !a.started {
		code = ExitUsage
		err = cmp.Or(UnknownCommandError(cmd, a.args), err)
	}
	if e, ok := errors.AsType[*exitError](err); ok {
		code = e.code
	}
	fmt.Fprintf(a.Stderr, "outbox: %s\n", ErrorLine(ctx, err))
	return code
}

// ErrorLine returns the text of err as one line, without control codes and without the prefix
// "outbox: ". A cancellation of ctx becomes "interrupted", unless a commit's outcome is unknown.
func ErrorLine(ctx context.Context, err error) string {
	if ctx.Err() != nil && errors.Is(err, context.Canceled) && !errors.Is(err, transaction.ErrCommitUnknown) {
		return "interrupted"
	}
	return strings.TrimPrefix(words.Clean(errtext.OneLine(err.Error())), "outbox: ")
}
