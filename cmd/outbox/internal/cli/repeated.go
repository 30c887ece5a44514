package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// singleValueFlags lists the flags, apart from filters, that lose work if a second value replaces
// the first. That gets a warning and not an error, because a wrapper script may override a flag on
// purpose. An entry is a flag of all commands, or a command and its flag.
var singleValueFlags = []string{
	// where events come from, and where they go
	"--database-url", "--listen-url", "--group", "--source", "--from", "--to", "--listen", "--addr", "--admin-addr",
	// files and folders
	"--dir", "--html", "--console-password-file", "--webhook-token-file",
	// which events are delivered, given up or deleted
	"--since", "--retry-delays", "--webhook-permanent", "--archive-at", "--retention",
	// the event to publish
	"publish --aggregate-type", "publish --aggregate-id", "publish --type", "publish --data", "publish --version",
	"publish --correlation-id", "publish --causation-id",
}

// checkRepeatedFlags reports each filter and each of [singleValueFlags] that was given different
// values.
func (a *App) checkRepeatedFlags(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, isFilter := f.Annotations[filterAnnotation]
		flag := "--" + f.Name
		if !isFilter && !slices.Contains(singleValueFlags, flag) && !slices.Contains(singleValueFlags, CommandName(cmd)+" "+flag) {
			return
		}
		given, err := a.distinctValues(cmd, f)
		switch {
		case err != nil || len(given) < 2:
			errs = append(errs, err)
		case isFilter:
			errs = append(errs, a.reportRepeatedFilter(cmd, flag, given))
		default:
			a.warnOfRepeatedFlag(cmd, flag, given)
		}
	})
	return errors.Join(errs...)
}

// warnOfRepeatedFlag says that only the last of the given values applies. It quotes none of them,
// because a URL, a file name or an event's data can be secret.
func (a *App) warnOfRepeatedFlag(cmd *cobra.Command, flag string, given []string) {
	var inUse string
	if flag == "--database-url" || flag == "--listen-url" {
		inUse = describeDatabase(given[len(given)-1])
	}
	if log, logs := a.commandLogger(cmd); logs {
		line := log.Warn().Str("flag", flag)
		if inUse != "" {
			line = line.Str("in_use", inUse)
		}
		line.Msg("flag_repeated: only the last value applies")
		return
	}
	warning := fmt.Sprintf("%s takes one value, but got %d: only the last one applies", flag, len(given))
	if inUse != "" {
		warning += ", " + inUse
	}
	a.Warn(warning, nil)
}

// describeDatabase names the database of a connection URL, without the password. It returns "" for
// an invalid URL, which the command then reports.
func describeDatabase(url string) string {
	config, err := pgsession.ParseAddress(url)
	if err != nil || strings.TrimSpace(url) == "" {
		return ""
	}
	conn := &config.ConnConfig.Config
	return fmt.Sprintf("database %q at %s", cmp.Or(conn.Database, conn.User), errtext.Server(conn))
}

// distinctValues returns the values of flag, without those that repeat the previous one. It parses
// the command line again, because pflag keeps only the last value.
func (a *App) distinctValues(cmd *cobra.Command, flag *pflag.Flag) (given []string, err error) {
	var previous, previousMeaning string
	_, args, _ := cmd.Root().Find(a.args)
	err = cmd.Flags().ParseAll(args, func(f *pflag.Flag, text string) error {
		if f != flag {
			return nil
		}
		meaning := text
		// A function has no value to compare, and may read a pipe, which works only once.
		if f.Value.Type() != "func" {
			if err := f.Value.Set(text); err != nil {
				return err
			}
			meaning = cmp.Or(f.Value.String(), text) // the same for 24h and 1d
		}
		if len(given) == 0 || text != previous && meaning != previousMeaning {
			given = append(given, text)
		}
		previous = text
		previousMeaning = meaning
		return nil
	})
	return given, err
}
