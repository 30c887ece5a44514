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

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/sink/cloudevent"
)

const (
	// tailInterval is how often `outbox tail` polls. LISTEN would not help: publishers notify only
	// while the worker sleeps.
	tailInterval = 200 * time.Millisecond
	// tailTimeout bounds one poll.
	tailTimeout = 10 * time.Second
	// tailPause is the longest pause between two polls while the database is away.
	tailPause = 5 * time.Second
	// tailPage and tailBytes are how many events, and bytes of payloads, one poll reads.
	tailPage  = 500
	tailBytes = 4 << 20
	// tailWindow is how many of the newest events the start searches for gaps.
	tailWindow = 10_000
	// tailSoon is how many events that are about to be tried again one poll takes in.
	tailSoon = 100
	// tailGrace is how long a write may go on after Ctrl-C.
	tailGrace = 250 * time.Millisecond
)

func NewCommand(app *cli.App) *cobra.Command {
	t := &tail{app: app, follows: make(following)}
	newest := flagtype.NonNegativeInt(10)
	follow := true
	failed := false
	cmd := &cobra.Command{
		Use:   "tail",
		Short: "Watch events and their outcomes",
		Long: `Show the newest events, and then each new one, until Ctrl-C. A line says whether the event was published and how long that
took, or what its receiver answered. If the outcome comes later, it has a line of its own. So has each further attempt.

It only reads: it takes no event from the worker, and needs no worker. If the database goes away, it waits and then shows
what it missed. -o json prints events as sinks deliver them (CloudEvents 1.0), once each.`,
		Example: `  outbox tail
  outbox tail --failed
  outbox tail --type InvoicePaid --error-contains timeout
  outbox tail --aggregate invoice/018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 --lines 100
  outbox tail -o json --follow=false > newest.ndjson`,
	}
	flags := cmd.Flags()
	flags.BoolVar(&failed, "failed", false, "only failures: what is retried, and what is dead")
	state := events.AddStateFlag(cmd, "", "only events that are in this state, or get into it", admin.Pending, admin.Retrying, admin.Dead, admin.Published)
	events.AddTypeAndAggregateFlags(app, cmd, &t.filter)
	events.AddTextFlag(cmd, &t.filter.ErrorContains, "error-contains", "only if the last error contains this `TEXT`, in any case")
	flags.VarP(&newest, "lines", "n", "how many of the newest events to show first")
	flags.BoolVarP(&follow, "follow", "f", true, "go on with new events")
	cli.MarkFlagOnly(flags, "lines", "follow", "failed", "error-contains")
	output := flagtype.AddOutput(cmd, "text", "json")
	check := func(*cobra.Command, []string) error {
		switch {
		case failed && state.Value != "":
			return cli.UsageErrorf("give either --failed or --state, not both")
		case failed:
			t.states = []admin.State{admin.Retrying, admin.Dead}
		case state.Value != "":
			t.states = []admin.State{admin.State(state.Value)}
		}
		return events.CheckFilter(t.filter)
	}
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		t.addr = target
		t.format = (&tailLines{screen: app.Screen}).format
		t.patience = outcomePatience
		if !follow {
			t.patience = 0
		}
		if output.Value == "json" {
			t.format = cloudEvents(cloudevent.DefaultSource(target.Database()))
			t.once = true
			if len(t.states) == 0 {
				t.patience = 0
			}
		}
		err := target.WithOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error { return t.begin(ctx, conn, int(newest)) })
		if err == nil {
			err = t.run(ctx, follow)
		}
		if ctx.Err() != nil {
			return nil // Ctrl-C is how it ends
		}
		return err
	})
}

// tail shows events. It remembers which ones it has seen, also when it has to connect again.
type tail struct {
	app      *cli.App
	addr     *database.Target
	filter   admin.Filter
	states   []admin.State // nil: all
	once     bool          // an event has one line
	patience time.Duration // for the outcome of a new event
	format   func([]sight) []byte

	conn    *pgx.Conn // nil: none
	unseen  unseen
	known   landmark
	more    bool // the last poll found a full page
	behind  bool // there are more events to look at than fit on a page
	follows following
	news    []sight // that are not shown yet
}

// wants tells whether to show a line.
func (t *tail) wants(s sight) bool {
	return (len(t.states) == 0 || slices.ContainsFunc(t.states, s.is)) &&
		strings.Contains(strings.ToLower(s.row.LastError), strings.ToLower(t.filter.ErrorContains))
}

// run shows the events that begin found. If it follows, it shows new ones until ctx ends or the
// reader goes away. After the first success it survives every error of the database, and reports
// each outage once.
func (t *tail) run(ctx context.Context, follow bool) error {
	defer t.disconnect(ctx)
	worked := false
	away := false
	pause := tailInterval
	for {
		lines, err := t.next(ctx, follow)
		if ctx.Err() != nil {
			return nil
		}
		err = t.addr.Explain(database.ExplainPrivilege(err, t.addr.Config.ConnConfig.User))
		switch {
		case err != nil && (!follow || !worked):
			return err
		case err != nil:
			if !away {
				t.app.Warn("cannot read events, trying again", err)
			}
			away = true
			pause = min(2*pause, tailPause)
			t.disconnect(ctx)
		case away:
			t.app.Warn("reading events again", nil)
			away = false
			pause = tailInterval
		}
		worked = true
		if err := t.write(ctx, lines); err != nil {
			return err
		}
		if err == nil && (len(t.news) > 0 || t.more || t.behind) {
			continue
		}
		if !follow {
			return nil
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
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
func (t *tail) next(ctx context.Context, follow bool) (lines []sight, err error) {
	if t.conn == nil {
		t.conn, err = t.addr.Connect(ctx)
		if err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, tailTimeout, fmt.Errorf("no answer within %s", tailTimeout))
	defer cancel()
	if len(t.news) == 0 {
		if follow {
			err = t.look(ctx)
		}
		if err == nil {
			err = t.judge(ctx)
		}
	}
	if err == nil && len(t.news) > 0 {
		lines, err = t.load(ctx)
	}
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = context.Cause(ctx)
	} else if _, answered := errors.AsType[*pgconn.PgError](err); err != nil && !answered && t.conn.IsClosed() {
		err = errors.New("the connection was lost") // pgx only says that it is closed
	}
	return lines, err
}

// write prints lines. If the reader pauses, write waits for it until Ctrl-C. Without lines, write
// checks that there still is a reader.
func (t *tail) write(ctx context.Context, lines []sight) error {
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
	case <-time.After(tailGrace):
		return nil
	}
}
