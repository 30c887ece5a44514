package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"strings"

	"github.com/outbox/outbox/admin"
)

// Confirm asks a person. Only y and yes mean yes.
func (a *App) Confirm(ctx context.Context, question string) (bool, error) {
	fmt.Fprintf(a.Stderr, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // ends with the process if nobody answers
		line, _ := bufio.NewReader(a.Stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-answer:
		return line == "y" || line == "yes", nil
	case <-ctx.Done():
		fmt.Fprintln(a.Stderr)
		return false, ctx.Err()
	}
}

// Operator returns who runs this program.
func Operator() string {
	name, _ := os.Hostname()
	if u, err := user.Current(); err == nil {
		name = u.Username + "@" + name
	}
	return name
}

// NothingChanged adds to an error that nothing was changed.
func NothingChanged(ctx context.Context, err error) error {
	if err == nil || IsBrokenPipe(err) || ctx.Err() != nil || errors.Is(err, admin.ErrCommitUnknown) {
		return err
	}
	if wrong, ok := errors.AsType[*admin.StateError](err); ok {
		err = wrong // which says all
	}
	return fmt.Errorf("%w: nothing was changed", err)
}
