package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/incident"
)

// shown is what a command shows: as JSON, or as text.
type shown interface{ text(s screen.Screen) string }

// noted is one with a remark that is not part of its data, such as that there is more.
type noted interface{ note() string }

// partial is one that could not be read in full. The command shows it, and then fails.
type partial interface{ failure() error }

// view is how a command gets and shows its report.
type view struct {
	check cobra.PositionalArgs // see [onDatabase]
	read  func(context.Context, *pgx.Conn) (shown, error)
	wide  bool // it is a list, which -o wide shows in full
	watch bool // --watch refreshes it
	// namesLock says that read does not wait for a locked table, and names the holder itself.
	namesLock bool
}

// reporting makes cmd show a report on the outbox.
func reporting(a *app, cmd *cobra.Command, v view) *cobra.Command {
	formats := []string{"text", "json"}
	watches := false
	if v.wide {
		formats = []string{"text", "wide", "json"}
	}
	output := outputFlag(cmd, formats...)
	if v.watch {
		cmd.Flags().BoolVarP(&watches, "watch", "w", false, "refresh it on the terminal until Ctrl-C")
		onlyAsFlags(cmd.Flags(), "watch")
	}
	check := func(cmd *cobra.Command, args []string) (err error) {
		if v.check != nil {
			err = v.check(cmd, args)
		}
		switch {
		case watches && output.value == "json":
			err = errors.Join(err, usageErrorf("--watch shows text: leave out --output json"))
		case watches && !screen.IsTerminal(a.stdout):
			err = errors.Join(err, usageErrorf("--watch needs a terminal, but standard output is not one: leave it out"))
		}
		return err
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		addr.sessionTimeout = cmp.Or(addr.sessionTimeout, max(queryTimeout, addr.config.ConnConfig.ConnectTimeout))
		l := &link{address: addr}
		if !watches && !v.namesLock {
			l.waits = func(lock *incident.Incident) { a.warn("waiting for a lock", lock) }
		}
		defer l.close(ctx)
		read := func() (r shown, err error) {
			err = l.use(ctx, queryTimeout, func(ctx context.Context, conn *pgx.Conn) (err error) {
				r, err = v.read(ctx, conn)
				return err
			})
			return r, err
		}
		if watches {
			return a.watch(ctx, output.value, read)
		}
		r, err := read()
		if err != nil {
			return err
		}
		if err := a.printReport(r, output.value); err != nil {
			return err
		}
		if p, ok := r.(partial); ok {
			return p.failure()
		}
		return nil
	})
}

func (a *app) printReport(r shown, format string) error {
	if format == "json" {
		return outputError(writeJSON(a.stdout, r))
	}
	place := a.screen()
	err := a.printf("%s", render(r, place, format))
	if n, ok := r.(noted); ok && place.Width == 0 && n.note() != "" && err == nil {
		a.warn(n.note(), nil)
	}
	return err
}

// render returns a report as text. On a terminal that includes its note, which elsewhere would get
// into the data.
func render(r shown, place screen.Screen, format string) string {
	note := ""
	if n, ok := r.(noted); ok && place.Width > 0 && n.note() != "" {
		note = n.note() + "\n"
	}
	if format == "wide" {
		place.Width = 0
	}
	return r.text(place) + note
}

// watchPause is between two refreshes.
const watchPause = 2 * time.Second

// watch refreshes a report on the terminal until Ctrl-C. While the database is away, it shows the
// last one and says since when.
func (a *app) watch(ctx context.Context, format string, read func() (shown, error)) error {
	var last shown
	var at time.Time
	var failed error // before there was anything to show
	err := screen.Refresh(ctx, a.stdout, watchPause, func() (string, screen.Screen, error) {
		r, err := read()
		if err != nil && last == nil {
			failed = err
			return "", screen.Screen{}, err
		}
		if err == nil {
			last = r
			at = time.Now()
		}
		place := a.screen()
		clock := at.UTC().Format("15:04:05") + " UTC"
		head := place.Paint(screen.Faint, clock+", Ctrl-C ends")
		if err != nil {
			head = place.Paint(screen.Bad, "no answer since "+clock+": "+words.Clean(oneLine(ctx, err)))
		}
		return head + "\n\n" + render(last, place, format), place, nil
	})
	if failed != nil {
		return failed
	}
	return outputError(err)
}

// screen returns what standard output can show.
func (a *app) screen() screen.Screen { return screen.Of(a.stdout, a.environment) }

func outputFlag(cmd *cobra.Command, formats ...string) *choice {
	return choiceFlag(cmd, "output", "o", "text", "the output format", formats...)
}

// writeJSON writes v in several lines, for programs and people.
func writeJSON(w io.Writer, v any) error {
	text, err := marshal(v)
	if err != nil {
		return err
	}
	return screen.WriteJSON(w, text)
}

func marshal(v any) ([]byte, error) {
	if own, ok := v.(json.Marshaler); ok {
		return own.MarshalJSON() // an encoder would refuse more than 10,000 levels
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return text.Bytes(), err
}

// counted returns "1 event" or "2 events".
func counted[N int | int64](n N, noun string) string { return words.Events(int64(n), noun) }

// printf writes to standard output.
func (a *app) printf(format string, args ...any) error {
	_, err := fmt.Fprintf(a.stdout, format, args...)
	return outputError(err)
}

// outputError wraps an error of writing to standard output, except for [readerLeft].
func outputError(err error) error {
	if err == nil || readerLeft(err) {
		return err
	}
	return fmt.Errorf("write to standard output: %w", err)
}

// readerLeft tells whether err only says that the reader of standard output went away, as head
// does. That is no failure. A command that fails because of it wraps the error.
func readerLeft(err error) bool {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !readerLeft(part) })
	}
	write, ok := err.(*fs.PathError) // a broken connection to the database has another type
	return ok && write.Path == os.Stdout.Name() && errors.Is(write.Err, syscall.EPIPE)
}

// warn writes a problem to standard error that does not end the command. The name of a log line,
// such as traces_incomplete, becomes words. A sentence stays as it is.
func (a *app) warn(text string, err error) {
	if !strings.Contains(text, " ") {
		text = strings.ReplaceAll(text, "_", " ")
	}
	if err != nil {
		text += ": " + errtext.OneLine(err.Error())
	}
	fmt.Fprintf(a.stderr, "outbox: %s\n", text)
}

// The settings of zerolog hold for the whole program. Its own default cuts times to seconds.
func init() {
	zerolog.ErrorMarshalFunc = func(err error) any {
		if err == nil {
			return nil // leaves out the field
		}
		return errtext.Line(err)
	}
	zerolog.TimeFieldFormat = time.RFC3339Nano
	zerolog.TimestampFunc = func() time.Time { return time.Now().UTC() }
}

// newLogger returns a logger that writes JSON, or lines for people. The format "auto" chooses by
// whether w is a terminal.
func newLogger(w io.Writer, level, format string) zerolog.Logger {
	parsed, _ := zerolog.ParseLevel(level) // --log-level takes zerolog's words only
	terminal := screen.IsTerminal(w)
	if format == "console" || format == "auto" && terminal {
		w = zerolog.ConsoleWriter{Out: w, NoColor: !terminal, TimeFormat: "15:04:05.000"}
	}
	return zerolog.New(w).Level(parsed).With().Timestamp().Logger()
}
