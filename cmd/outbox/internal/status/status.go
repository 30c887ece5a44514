package status

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/cmd/outbox/internal/view"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// NewCommand returns `outbox status`.
func NewCommand(app *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show health, backlog and workers",
		Long: `Show whether the outbox is healthy. Problems come first, each with the events that it
blocks and a command that helps. They are followed by the undelivered events, the groups, the
subscribers, and the workers.

  PENDING         events that are waiting for delivery, or being delivered
  HELD            events that wait behind a failed event of the same aggregate
  RETRYING, NEXT  deliveries that have failed, and when the next retry is due
  DEAD            deliveries that have failed permanently or are withdrawn, until an operator acts
  OLDEST          the age of the oldest undelivered event, not counting dead letters
  PUBLISHED/MIN   how many events get their published_at set per minute
  LAG             the pending, held and retrying events of a group or subscriber
  WORKERS         the group's active replicas, not counting standbys
  HOLDS BACK      whether published_at or the archive waits for the group; not a fault in itself
  CALLS/MIN, P95  the subscriber's handler calls, and the 95th percentile of their duration
  PID, SESSION    the worker's process, and its PostgreSQL backend (in JSON, process_id and pid)
  PARTITIONS      how many of its group's 64 partitions the worker serves

An event that has failed for two subscribers counts twice. A count with a + is a lower bound,
because the command reads only about 10,000 events per subscriber. Workers report their rates
periodically, so the rates can lag behind the counts. A worker's fault appears after a second or
two. A killed standby with --pooled stays listed for up to 30 seconds.

The exit code is 0 even when events are failing, so a script should read -o json. If a table is
locked against reads, the command names the holder and exits with 1.`,
		Example: `  outbox status
  outbox status --watch
  outbox status -o json | jq .pending
  outbox status -o json | jq '.workers | .owners, .standing_by'`,
	}

	return view.Command(app, cmd, view.Options{
		Wide:         true,
		Watch:        true,
		ReportsLocks: true,
		Read: func(ctx context.Context, conn *pgx.Conn) (view.Report, error) {
			o, err := status.Look(ctx, conn)
			if lock, locked := status.ProblemOf(err); locked {
				return newLockedStatus(lock), nil
			}
			return &statusReport{Overview: o, server: errtext.Server(&conn.Config().Config)}, err
		},
	})
}

// statusReport is the output of `outbox status`.
type statusReport struct {
	*status.Overview
	server string
}

var verdictTones = map[status.Verdict]screen.Tone{
	status.Well: screen.Good,
	status.Warn: screen.Warning,
	status.Bad:  screen.Bad,
}

func (s *statusReport) Text(display screen.Screen) string {
	var b strings.Builder
	b.WriteString(s.verdictText(display))
	paragraph := func(indent int, text string) { b.WriteString(wrapParagraph(display, indent, text)) }
	b.WriteString("\n" + display.Table(s.countTable()))
	if scheduled := s.Scheduled; scheduled.Events.N > 0 {
		b.WriteString("\n")
		due := screen.Until(s.At, &scheduled.FirstDue)
		paragraph(0, scheduled.Events.Of("event")+" scheduled; the first is due "+due+".")
	}
	if s.Grouped() {
		b.WriteString("\n" + display.Table(groupTable(s.Overview)))
	}
	if len(s.Subscribers) > 0 {
		b.WriteString("\n" + s.subscribersText(display))
	}
	if len(s.Workers.Owners)+len(s.Workers.StandingBy) > 0 {
		b.WriteString("\n" + display.Table(s.workerTable()))
	}

	b.WriteString("\n")
	paragraph(0, s.footer())
	paragraph(0, status.Unchecked)
	return b.String()
}

// verdictText returns the headline, and the problems with their remedies.
func (s *statusReport) verdictText(display screen.Screen) string {
	var b strings.Builder
	b.WriteString(display.Paint(verdictTones[s.Verdict], s.Headline) + "\n")
	paragraph := func(indent int, text string) { b.WriteString(wrapParagraph(display, indent, text)) }
	paragraph(0, s.Summary)
	// Suggest a command only if no worker has ever run.
	if s.Verdict == status.Bad && s.Workers.BlockedBy == nil && len(s.Groups) == 0 && s.Headline == "Nobody delivers" {
		b.WriteString("    " + display.Paint(screen.Bold, "outbox run --group NAME --sink URL") + "\n")
		paragraph(4, "or start your service, if it has the worker.")
	}

	for _, p := range view.FailuresFirst(view.FoldProblems(s.Problems)) {
		folds := display.Width > 0
		if folds && p.Repeats {
			continue
		}
		b.WriteString("\n" + problemText(display, p.Problem))
		if folds && len(p.Others) > 0 {
			paragraph(2, p.Likewise())
		}
	}
	return b.String()
}

// problemText returns a problem with its errors and remedies. It wraps the title and the errors,
// because a title names the subscriber, and a wrapped Go error has its cause at the end.
func problemText(display screen.Screen, p status.Problem) string {
	var b strings.Builder
	paragraph := func(text string) { b.WriteString(wrapParagraph(display, 2, text)) }
	for line := range strings.Lines(wrapParagraph(display, 0, p.Title)) {
		b.WriteString(display.Paint(screen.Bold, strings.TrimSuffix(line, "\n")) + "\n")
	}
	paragraph(p.Text)
	for _, e := range p.Errors {
		text := words.Clean(errtext.WithoutBrokerAddress(e.Text))
		if len(p.Errors) > 1 {
			text = words.Count(e.Events) + " × " + text
		}
		if display.Width > 0 {
			const limit = 300 // An error can hold a whole page of HTML.
			text = screen.CutAroundLink(text, limit)
		}
		paragraph(text)
	}
	if p.Holds > 0 || p.HoldsAtLeast {
		paragraph("Blocks " + p.HoldsNumber().String() + " " + p.HoldsWhat + ".")
	}
	for _, r := range remediesOf(p) {
		if r.When != "" {
			paragraph(r.When + ":")
		}
		b.WriteString("    " + display.Paint(screen.Bold, words.Clean(r.Command)) + "\n")
	}
	return b.String()
}

func wrapParagraph(display screen.Screen, indent int, text string) string {
	const limit = 600 // An event type can have 2,000 characters.
	text = words.Clean(text)
	if display.Width > 0 {
		text = screen.CutAroundLink(text, limit)
	}
	return screen.HangingIndent(strings.Repeat(" ", indent), text, cmp.Or(display.Width, 1<<20))
}

func (s *statusReport) countTable() screen.Table {
	return screen.Table{
		Columns: []screen.Column{
			{Title: "PENDING"},
			{Title: "HELD"},
			{Title: "RETRYING"},
			{Title: "NEXT"},
			{Title: "DEAD"},
			{Title: "OLDEST"},
			{Title: "PUBLISHED/MIN"},
		},
		Rows: [][]screen.Cell{{
			countCell(s.Number(states.Pending), screen.Plain),
			countCell(s.Number(states.Held), screen.Warning),
			countCell(s.Number(states.Retrying), screen.Warning),
			{Text: screen.Until(s.At, s.NextRetry)},
			countCell(s.Number(states.Dead), screen.Bad),
			{Text: screen.Age(s.At, s.OldestAt)},
			{Text: words.Count(int64(s.Rates.Published.Now()))},
		}},
	}
}

// countCell formats a count, coloured unless it is zero.
func countCell(n states.Number, tone screen.Tone) screen.Cell {
	if n.N == 0 {
		tone = screen.Plain
	}
	return screen.Cell{Text: n.String(), Tone: tone}
}

// footer names the database and summarises its configuration.
func (s *statusReport) footer() string {
	parts := []string{s.Database + " at " + s.server, "notifications " + s.Notify}
	if s.SchemaVersion > s.SchemaNeeded {
		parts = append(parts, fmt.Sprintf("schema %d, and this build knows %d: use a newer outbox",
			s.SchemaVersion, s.SchemaNeeded))
	} else {
		parts = append(parts, fmt.Sprintf("schema %d", s.SchemaVersion))
	}
	if !s.Scheduled.Readable {
		parts = append(parts, "cannot read events.outbox_scheduled")
	}
	if slices.ContainsFunc(s.Workers.Owners, func(o status.Owner) bool { return pgnames.Pooled(o.Application) }) {
		parts = append(parts, "pooled workers poll")
	}
	if s.Workers.Standbys > 0 {
		parts = append(parts, words.Quantity(s.Workers.Standbys, "worker")+" standing by")
	}
	return strings.Join(parts, "; ")
}
