package tail

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/sink/cloudevent"
)

const (
	// pollInterval is how often `outbox tail` polls. LISTEN would not help: publishers notify only
	// while the worker sleeps.
	pollInterval = 200 * time.Millisecond
	// pollTimeout bounds one poll.
	pollTimeout = 10 * time.Second
	// maxBackoff is the longest interval between polls while the database is unavailable.
	maxBackoff = 5 * time.Second
	// These two limit the events and the payload bytes of one poll.
	pageSize  = 500
	pageBytes = 4 << 20
	// startupWindow is how many of the newest events are searched for id gaps at startup.
	startupWindow = 10_000
	// maxDueSoon limits how many imminent retries one poll starts to track.
	maxDueSoon = 100
	// writeGrace is how long a write may continue after Ctrl-C.
	writeGrace = 250 * time.Millisecond
)

// NewCommand returns `outbox tail`.
func NewCommand(app *cli.App) *cobra.Command {
	t := &tail{app: app, tracker: make(tracker)}
	newest := flagtype.NonNegativeInt(10)
	follow := true
	failed := false
	cmd := &cobra.Command{
		Use:   "tail",
		Short: "Watch events and their outcomes",
		Long: `Show the newest events, and then each new one, until Ctrl-C. A line says whether the
event was published and how long that took, or what its receiver answered. A later outcome gets a
separate line, and so does each further attempt.

The command is read-only: it consumes no events, and needs no worker. If the database becomes
unavailable, it reconnects and catches up. -o json prints events as sinks deliver them (CloudEvents
1.0), once each.

A filter first shows its matches among about the newest 50,000 events. With --follow=false, the
command searches the whole table for them.`,
		Example: `  outbox tail
  outbox tail --failed
  outbox tail --type InvoicePaid --error-contains timeout
  outbox tail --aggregate invoice/018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 --lines 100
  outbox tail -o json --follow=false > newest.ndjson`,
	}

	flags := cmd.Flags()
	flags.BoolVar(&failed, "failed", false, "only retrying events and dead letters")
	state := events.AddStateFlag(cmd, "", "only events that are in this state, or reach it",
		states.Pending, states.Retrying, states.Dead, states.Published)
	events.AddTypeAndAggregateFlags(app, cmd, &t.filter)
	events.AddTextFlag(cmd, &t.filter.ErrorContains, "error-contains",
		"only if the last error contains this `TEXT`, ignoring case")
	flags.VarP(&newest, "lines", "n", "how many of the newest events to show first")
	flags.BoolVarP(&follow, "follow", "f", true, "keep printing new events")
	cli.MarkFlagOnly(flags, "lines", "follow", "failed")
	output := flagtype.AddOutput(cmd, "text", "json")
	check := func(*cobra.Command, []string) error {
		switch {
		case failed && state.Value != "":
			return cli.UsageErrorf("give either --failed or --state, not both")
		case failed:
			t.states = []states.State{states.Retrying, states.Dead}
		case state.Value != "":
			t.states = []states.State{states.State(state.Value)}
		}
		return events.CheckFilter(t.filter)
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		t.target = target
		t.format = (&textFormat{screen: app.Screen}).format
		t.outcomeWait = defaultOutcomeWait
		if !follow {
			t.outcomeWait = 0
		}
		if output.Value == "json" {
			t.format = cloudEvents(cloudevent.DefaultSource(target.Database()))
			t.firstLineOnly = true
			if len(t.states) == 0 {
				t.outcomeWait = 0
			}
		}

		begin := t.start
		if !follow {
			begin = t.list
		}
		err := target.WithOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error {
			return begin(ctx, conn, int(newest))
		})
		if err != nil && !follow {
			return err // An interrupted search must not look like one without a match.
		}
		if err == nil {
			err = t.run(ctx, follow)
		}
		if ctx.Err() != nil {
			return nil // Ctrl-C is the normal way to stop.
		}
		return err
	})
}

// tail is the state of one `outbox tail`. It survives reconnects, so that no event is skipped or
// repeated.
type tail struct {
	app           *cli.App
	target        *database.Target
	filter        inspect.Filter
	states        []states.State // nil for all states
	firstLineOnly bool           // whether later changes of an event are omitted
	outcomeWait   time.Duration  // see defaultOutcomeWait
	format        func([]stateLine) []byte

	conn       *pgx.Conn // nil while disconnected
	unseen     unseenIDs
	highest    landmark
	hasMoreNew bool // whether the last poll returned a full page
	hasMoreDue bool // whether more than a page of tracked events was due
	tracker    tracker
	pending    []stateLine // lines that are not printed yet
}

// matches reports whether a line passes the state and error filters.
func (t *tail) matches(s stateLine) bool {
	return (len(t.states) == 0 || slices.ContainsFunc(t.states, s.hasState)) &&
		strings.Contains(strings.ToLower(s.row.LastError), strings.ToLower(t.filter.ErrorContains))
}

// run prints the events that start found. With follow, it continues until ctx is cancelled or the
// reader exits. After the first successful poll it retries every database error, and reports each
// outage once.
func (t *tail) run(ctx context.Context, follow bool) error {
	defer t.disconnect(ctx)
	hasSucceeded := false
	unavailable := false
	interval := pollInterval
	for {
		lines, err := t.next(ctx, follow)
		if ctx.Err() != nil {
			return nil
		}
		err = t.target.Explain(database.ExplainPrivilege(err, t.target.Config.ConnConfig.User))
		switch {
		case err != nil && (!follow || !hasSucceeded):
			return err
		case err != nil:
			if !unavailable {
				t.app.Warn("cannot read events, trying again", err)
			}
			unavailable = true
			interval = min(2*interval, maxBackoff)
			t.disconnect(ctx)
		case unavailable:
			t.app.Warn("reading events again", nil)
			unavailable = false
			interval = pollInterval
		}
		hasSucceeded = true
		if err := t.write(ctx, lines); err != nil {
			return err
		}
		if err == nil && (len(t.pending) > 0 || t.hasMoreNew || t.hasMoreDue) {
			continue
		}
		if !follow {
			return nil
		}
		if pause.For(ctx, interval) != nil {
			return nil
		}
	}
}

func (t *tail) disconnect(ctx context.Context) {
	if t.conn != nil {
		database.Close(ctx, t.conn)
		t.conn = nil
	}
}

// next returns the next lines to show, if there are any.
func (t *tail) next(ctx context.Context, follow bool) (lines []stateLine, err error) {
	if t.conn == nil {
		t.conn, err = t.target.Connect(ctx)
		if err != nil {
			return nil, err
		}
	}

	ctx, cancel := context.WithTimeoutCause(ctx, pollTimeout, fmt.Errorf("no answer within %s", pollTimeout))
	defer cancel()
	if len(t.pending) == 0 {
		if follow {
			err = t.pollNew(ctx)
		}
		if err == nil {
			err = t.pollTracked(ctx)
		}
	}
	if err == nil && len(t.pending) > 0 {
		lines, err = t.takePending(ctx)
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = context.Cause(ctx)
	} else if _, answered := errors.AsType[*pgconn.PgError](err); err != nil && !answered && t.conn.IsClosed() {
		err = errors.New("the connection was lost") // pgx reports only "conn closed".
	}
	return lines, err
}

// write prints lines. If the reader is slow, it blocks until Ctrl-C. Without lines, it only checks
// that the reader still exists.
func (t *tail) write(ctx context.Context, lines []stateLine) error {
	if len(lines) == 0 {
		if cli.IsReaderGone(t.app.Stdout) {
			return &fs.PathError{Op: "write", Path: os.Stdout.Name(), Err: syscall.EPIPE}
		}
		return nil
	}

	text := t.format(lines)
	written := make(chan error, 1)
	go func() {
		_, err := t.app.Stdout.Write(text)
		written <- err
	}()

	select {
	case err := <-written:
		return cli.OutputError(err)
	case <-ctx.Done():
	}
	select {
	case err := <-written:
		return cli.OutputError(err)
	case <-time.After(writeGrace):
		return nil
	}
}
