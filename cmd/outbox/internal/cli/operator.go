package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/transaction"
)

// AddYesFlag adds -y and --yes, with which a command skips [App.Confirm].
func AddYesFlag(cmd *cobra.Command, yes *bool) {
	cmd.Flags().BoolVarP(yes, "yes", "y", false, "do not ask for confirmation")
	MarkFlagOnly(cmd.Flags(), "yes")
}

// CheckCanAsk returns a usage error if cmd has neither --yes nor --dry-run, and no terminal to ask
// on. It suits a command that always asks.
func (a *App) CheckCanAsk(cmd *cobra.Command) error {
	isOn := func(f *pflag.Flag) bool { return f != nil && f.Value.String() == "true" }
	dryRun := cmd.Flag("dry-run")
	if isOn(cmd.Flag("yes")) || isOn(dryRun) || screen.IsTerminal(a.Stdin) {
		return nil
	}
	advice := "confirm with --yes"
	if dryRun != nil {
		advice += " (or preview with --dry-run)"
	}
	return UsageErrorf("nothing was changed: there is no terminal to ask on, so %s", advice)
}

// Confirm asks a question on standard error, and reports whether the answer is y or yes. If not,
// it prints that nothing was changed.
func (a *App) Confirm(ctx context.Context, question string) (confirmed bool, err error) {
	fmt.Fprintf(a.Stderr, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // Without an answer, this goroutine runs until the process exits.
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		if line == "y" || line == "yes" {
			return true, nil
		}
	case <-ctx.Done():
		fmt.Fprintln(a.Stderr)
		err = ctx.Err()
	}
	return false, errors.Join(err, a.Printf("nothing was changed\n"))
}

// Operator returns user@host, which identifies the operator in audit records.
func Operator() string {
	name, _ := os.Hostname()
	if u, err := user.Current(); err == nil {
		name = u.Username + "@" + name
	}
	return name
}

// NothingChanged appends "nothing was changed" to err, unless err is nil or that statement could be
// false.
func NothingChanged(ctx context.Context, err error) error {
	if err == nil || IsBrokenPipe(err) || ctx.Err() != nil || errors.Is(err, transaction.ErrCommitUnknown) {
		return err
	}
	if stateErr, ok := errors.AsType[*inspect.StateError](err); ok {
		err = stateErr // Its text needs no further context.
	}
	return fmt.Errorf("%w: nothing was changed", err)
}
