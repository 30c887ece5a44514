package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/pgsession"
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

func newTailCommand(a *app) *cobra.Command {
	t := &tail{app: a, follows: make(following)}
	newest := count(10)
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
	state := stateFlag(cmd, "", "only events that are in this state, or get into it", admin.Pending, admin.Retrying, admin.Dead, admin.Published)
	originFlags(a, cmd, &t.filter)
	textFlag(cmd, &t.filter.ErrorContains, "error-contains", "only if the last error contains this `TEXT`, in any case")
	flags.VarP(&newest, "lines", "n", "how many of the newest events to show first")
	flags.BoolVarP(&follow, "follow", "f", true, "go on with new events")
	onlyAsFlags(flags, "lines", "follow", "failed", "error-contains")
	output := outputFlag(cmd, "text", "json")
	check := func(*cobra.Command, []string) error {
		switch {
		case failed && state.value != "":
			return usageErrorf("give either --failed or --state, not both")
		case failed:
			t.states = []admin.State{admin.Retrying, admin.Dead}
		case state.value != "":
			t.states = []admin.State{admin.State(state.value)}
		}
		return checkFilter(t.filter)
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		t.addr = addr
		t.format = (&tailLines{screen: a.screen}).format
		t.patience = outcomePatience
		if !follow {
			t.patience = 0
		}
		if output.value == "json" {
			t.format = cloudEvents(cloudevent.DefaultSource(addr.database()))
			t.once = true
			if len(t.states) == 0 {
				t.patience = 0
			}
		}
		err := addr.withOutbox(ctx, 0, func(ctx context.Context, conn *pgx.Conn) error { return t.begin(ctx, conn, int(newest)) })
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
	app      *app
	addr     *address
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

// landmark is the highest event that was seen. It shows when the table was truncated and its ids
// begin anew, as between two test runs: then the table has a new file, and the event is another
// one. The file alone proves nothing, because VACUUM FULL changes it too.
type landmark struct {
	id         int64
	occurredAt pgtype.Timestamptz
	file       int64
}

// begin finds the newest events that match, and the gaps below the newest id.
func (t *tail) begin(ctx context.Context, conn *pgx.Conn, newest int) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	// In one snapshot, no event falls between two queries.
	err := pgsession.Within(ctx, conn, pgsession.Snapshot, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		window, err := q.MatchNewest(ctx, eventsdb.MatchNewestParams{After: math.MinInt64, UpTo: math.MaxInt64, State: string(admin.All), PageSize: tailWindow})
		if err != nil {
			return err
		}
		t.unseen = unseenAfter(window, tailWindow)
		if len(window) > 0 {
			t.known.id = window[0]
		}
		r, err := q.AppearedEvents(ctx, eventsdb.AppearedEventsParams{KnownID: t.known.id})
		if err != nil {
			return err
		}
		t.known.occurredAt = r.KnownOccurredAt
		t.known.file = r.File
		found, err := t.newest(ctx, tx, newest)
		if err != nil {
			return err
		}
		// The others can get into a state that is wanted. This says how far they are now.
		others := slices.DeleteFunc(window[:min(len(window), mostFollowed/2)], func(id int64) bool { return slices.Contains(found, id) })
		rows, err := t.standings(ctx, tx, others)
		now := time.Now()
		t.follows.add(others, true, now)
		t.follows.see(others, rows, now, 0, t.wants)
		t.follows.add(found, false, now)
		return err
	})
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return explain(err, "found no matching events within %s: add --lines 0 to show only new ones", queryTimeout)
	}
	return err
}

// newest returns the newest events that match.
func (t *tail) newest(ctx context.Context, tx pgx.Tx, n int) (ids []int64, err error) {
	states := t.states
	if len(states) == 0 {
		states = []admin.State{admin.All}
	}
	for _, state := range states {
		if n == 0 || err != nil {
			return nil, err
		}
		filter := t.filter
		filter.State = state
		var list admin.Listing
		list, err = admin.List(ctx, tx, filter, admin.Page{Limit: n, Newest: true})
		for _, e := range list.Events {
			ids = append(ids, e.ID)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[max(0, len(ids)-n):], err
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
		err = t.addr.explain(explainPrivilege(err, t.addr.config.ConnConfig.User))
		switch {
		case err != nil && (!follow || !worked):
			return err
		case err != nil:
			if !away {
				t.app.warn("cannot read events, trying again", err)
			}
			away = true
			pause = min(2*pause, tailPause)
			t.disconnect(ctx)
		case away:
			t.app.warn("reading events again", nil)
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
		closeConn(ctx, t.conn)
		t.conn = nil
	}
}

// next returns the next lines to show, if there are any.
func (t *tail) next(ctx context.Context, follow bool) (lines []sight, err error) {
	if t.conn == nil {
		t.conn, err = t.addr.connect(ctx)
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

// look finds new events, and those that are about to be tried again.
func (t *tail) look(ctx context.Context) error {
	params := eventsdb.AppearedEventsParams{KnownID: t.known.id, PageSize: tailPage}
	params.FirstIds, params.LastIds = t.unseen.look()
	var r eventsdb.AppearedEventsRow
	var soon []int64
	err := pgsession.Within(ctx, t.conn, pgsession.Reading, func(tx pgx.Tx) (err error) {
		q := eventsdb.New(tx)
		err = q.TuneLookups(ctx)
		if err != nil {
			return err
		}
		if !t.once {
			soon, err = q.DueSoon(ctx, tailSoon)
			if err != nil {
				return err
			}
		}
		r, err = q.AppearedEvents(ctx, params)
		return err
	})
	if err != nil {
		return err
	}
	if t.known.file != r.File && !sameTime(t.known.occurredAt, r.KnownOccurredAt) {
		t.unseen = allUnseen()
		t.known = landmark{file: r.File}
		t.follows = make(following)
		return t.look(ctx)
	}
	t.known.file = r.File
	t.known.occurredAt = r.KnownOccurredAt
	for i, id := range r.Ids {
		if id > t.known.id {
			t.known.id = id
			t.known.occurredAt = r.OccurredAt[i]
		}
	}
	slices.Sort(r.Ids)
	t.unseen.see(r.Ids)
	t.more = len(r.Ids) == tailPage
	t.follows.add(r.Ids, false, time.Now())
	t.follows.add(soon, true, time.Now())
	return nil
}

// judge finds out what is new about the events that it follows.
func (t *tail) judge(ctx context.Context) error {
	now := time.Now()
	ids := t.follows.due(now)
	t.behind = len(ids) > tailPage
	ids = ids[:min(len(ids), tailPage)]
	if len(ids) == 0 {
		return nil
	}
	rows, err := t.standings(ctx, t.conn, ids)
	if err != nil {
		return err
	}
	patience := t.patience
	if t.more || t.behind { // there is no time to wait
		patience = 0
	}
	t.news = t.follows.see(ids, rows, now, patience, t.wants)
	if t.once {
		t.news = slices.DeleteFunc(t.news, func(s sight) bool { return !s.first })
		for _, s := range t.news {
			delete(t.follows, s.row.ID)
		}
	}
	return nil
}

func sameTime(a, b pgtype.Timestamptz) bool {
	return a.Valid == b.Valid && a.InfinityModifier == b.InfinityModifier && a.Time.Equal(b.Time)
}

// standings reads how far some events are, if they match.
func (t *tail) standings(ctx context.Context, db admin.DB, ids []int64) ([]admin.Event, error) {
	events, err := admin.Read(ctx, db, ids)
	f := t.filter
	return slices.DeleteFunc(events, func(e admin.Event) bool {
		return f.EventType != "" && f.EventType != e.EventType || !f.MatchesAggregate(e.AggregateType, e.AggregateID)
	}), err
}

// load returns the next lines with the data of their events, or fewer if the data is large. It
// leaves out events that were deleted meanwhile.
func (t *tail) load(ctx context.Context) (lines []sight, err error) {
	var ids []int64
	for _, s := range t.news {
		if s.first {
			ids = append(ids, s.row.ID)
		}
	}
	events := make(map[int64]*event.Event)
	large := int64(math.MaxInt64) // the first event whose data did not fit
	if len(ids) > 0 {
		rows, err := shownEvents(ctx, eventsdb.New(pgsession.Statements(t.conn)), ids)
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			if r.Payload == nil {
				large = r.ID
				break
			}
			events[r.ID] = eventOf(r)
		}
	}
	news := t.news
	t.news = nil
	for i, s := range news {
		if s.first {
			if s.row.ID == large {
				t.news = news[i:]
				break
			}
			s.event = events[s.row.ID]
			if s.event == nil {
				continue
			}
		}
		lines = append(lines, s)
	}
	return lines, nil
}

// shownEvents reads events with a page of payloads. One that the server cannot send shows as null.
func shownEvents(ctx context.Context, q *eventsdb.Queries, ids []int64) ([]eventsdb.ShownEventsRow, error) {
	rows, err := q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids, MaxBytes: tailBytes})
	if !pgsession.Unsendable(err) {
		return rows, err
	}
	rows, err = q.ShownEvents(ctx, eventsdb.ShownEventsParams{Ids: ids})
	for i, size := 0, 0; err == nil && i < len(rows) && size < tailBytes; i++ {
		rows[i].Payload, err = q.ReadPayload(ctx, rows[i].ID)
		if pgsession.Unsendable(err) {
			rows[i].Payload = []byte("null")
			err = nil
		}
		size += len(rows[i].Payload)
	}
	return rows, err
}

// eventOf returns an event as handlers get it.
func eventOf(r eventsdb.ShownEventsRow) *event.Event {
	envelope, err := event.ParseEnvelope(r.Payload)
	if err != nil {
		envelope.Data = r.Payload
	}
	at := r.OccurredAt.Time.UTC()
	return &event.Event{
		ID: r.ID, PublicID: event.PublicID(r.Namespace, r.ID, at), AggregateType: r.AggregateType, AggregateID: r.AggregateID, Type: r.EventType,
		OccurredAt: at, Version: envelope.Version, Data: envelope.Data, Metadata: envelope.Metadata,
	}
}

// write prints lines. If the reader pauses, write waits for it until Ctrl-C. Without lines, write
// checks that there still is a reader.
func (t *tail) write(ctx context.Context, lines []sight) error {
	if len(lines) == 0 {
		if hungUp(t.app.stdout) {
			return &fs.PathError{Op: "write", Path: os.Stdout.Name(), Err: syscall.EPIPE}
		}
		return nil
	}
	text := t.format(lines)
	written := make(chan error, 1)
	go func() {
		_, err := t.app.stdout.Write(text)
		written <- err
	}()
	select {
	case err := <-written:
		return outputError(err)
	case <-ctx.Done():
	}
	select {
	case err := <-written:
		return outputError(err)
	case <-time.After(tailGrace):
		return nil
	}
}

// cloudEvents returns a format with one JSON object per line.
func cloudEvents(source string) func([]sight) []byte {
	return func(lines []sight) (text []byte) {
		for _, s := range lines {
			text = append(cloudevent.Append(text, source, s.event), '\n')
		}
		return text
	}
}

// tailLines is a format for people. Its columns grow with their longest value so far.
type tailLines struct {
	screen   func() screen.Screen
	id, kind int // widths of columns
}

func (l *tailLines) format(lines []sight) []byte {
	const longestKind = 24 // on a terminal
	place := l.screen()
	for _, s := range lines {
		l.id = max(l.id, len(fmt.Sprint(s.row.ID)))
		l.kind = max(l.kind, screen.Width(words.Clean(s.row.EventType)))
	}
	if place.Width > 0 {
		l.kind = min(l.kind, longestKind)
	}
	var text strings.Builder
	for _, s := range lines {
		text.WriteString(l.line(place, s) + "\n")
	}
	return []byte(text.String())
}

// line returns the time, the id, the state, how long that took, the type, and what else has room.
func (l *tailLines) line(place screen.Screen, s sight) string {
	at := cmp.Or(s.at, s.row.OccurredAt)
	took := ""
	clock := exactly(&at)
	if place.Width > 0 {
		clock = at.UTC().Format("15:04:05")
	}
	switch {
	case s.row.OccurredAt.IsZero():
		clock = "infinity"
	case s.row.State == admin.Published && s.row.PublishedAt != nil:
		took = short(max(0, s.row.PublishedAt.Sub(s.row.OccurredAt)))
	case s.row.State == admin.Retrying && place.Width > 0:
		took = until(time.Now(), s.row.NextRetryAt)
	}
	if took == "" && place.Width == 0 {
		took = "-"
	}
	kind := screen.Cut(words.Clean(s.row.EventType), cmp.Or(min(l.kind, place.Width), l.kind), true)
	begin := fmt.Sprintf("%s  %-*d  ", clock, l.id, s.row.ID)
	state := fmt.Sprintf("%-9s", s.row.State)
	rest := fmt.Sprintf("  %-6s  %s%s", took, kind, strings.Repeat(" ", l.kind-screen.Width(kind)))
	aggregate := "  " + words.Clean(s.row.Aggregate())
	about := ""
	switch {
	case s.row.State == admin.Retrying || s.row.State == admin.Dead:
		about = errtext.Answer(s.row.LastError)
	case s.event != nil:
		about = string(s.event.Data)
	}
	if whose := s.whose(); whose != "" {
		about = strings.TrimSuffix(whose+": "+about, ": ")
	}
	about = words.Clean(about)
	if place.Width > 0 {
		const leastAbout = 40
		room := place.Width - screen.Width(begin+state+rest) - 2
		if left := room - screen.Width(aggregate); left >= min(leastAbout, screen.Width(about)) {
			rest = rest + aggregate
			room = left
		}
		about = screen.Cut(about, room, false)
	} else {
		rest += aggregate
	}
	return strings.TrimRight(begin+place.Paint(toneOf(s.row.State), state)+rest+"  "+about, " ")
}
