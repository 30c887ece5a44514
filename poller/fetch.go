package poller

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/outbox/outbox/poller/internal/cursor"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// readPause is the least time between two readings of the sequence while events come often.
const readPause = 20 * time.Millisecond

// fetchPage reads a page for a reader, and for the others that stand at the same place.
func (o *owner) fetchPage(ctx context.Context, lead *reader) error {
	began, from, wasBehind := time.Now(), lead.cursor.At(), lead.behind
	at, why := o.nextFetch(began)
	called := !began.Before(at) // by a wake or a timer, which is for all readers
	party, req, err := o.gather(ctx, lead)
	if err != nil {
		return err
	}
	round, heard := called || len(party) == len(o.readers), o.heard
	if round {
		o.heard, o.woken = 0, false
		for _, r := range o.readers {
			r.behind = true
		}
	}
	if !called || wasBehind {
		why = schedule.ForMore
	}
	o.stats.wakes.count(why)
	found, err := o.fetchFor(ctx, party, req)
	if err != nil || !found.used {
		return err
	}
	now, events := time.Now(), found.new
	if !o.warned { // the gate is for the events of all replicas and groups
		events = max(events, int(min(lead.cursor.At()-from, int64(req.Limit))))
	}
	if round {
		o.endRound(began, now, events)
		o.judgeWakes(found.new, heard > 0 || o.inbox.announced(), why == schedule.ForPoll)
	}
	if o.wantsReading(party, now) || why == schedule.ForWake && found.empty {
		return o.readSequence(ctx, party)
	}
	return nil
}

func (o *owner) endRound(began, now time.Time, events int) {
	o.pace.RestartPoll(now, o.cfg.Listening())
	o.pace.Fetched(began, now, events)
	if !o.gate.Closed() {
		o.relay()
	}
}

// gather returns who shares a page with a reader, and the page. A reader with any room left takes
// the whole page, so that readers of the same speed stay together.
func (o *owner) gather(ctx context.Context, lead *reader) (party []*reader, req fetch.Request, err error) {
	rows, bytes := lead.lanes.Room()
	req.MaxBytes = min(bytes, o.cfg.MaxBatchBytes)
	page, _ := lead.pageSize()
	req.Limit = lead.fitting(min(page, rows), req.MaxBytes)
	req.Expected = lead.cursor.Expected(req.Limit)
	if err := o.loadSpans(ctx, lead); err != nil {
		return nil, req, err
	}
	party, req.Spans = []*reader{lead}, slices.Clone(lead.cursor.Spans())
	lowest, shares := lead.cursor.Tail()
	highest := lowest
	for _, r := range o.readers {
		if !shares || r == lead || r.walking {
			continue
		}
		if rows, bytes := r.lanes.Room(); rows <= 0 || bytes <= 0 {
			continue
		}
		if err := o.loadSpans(ctx, r); err != nil {
			return nil, req, err
		}
		if after, ok := r.cursor.Tail(); ok && max(highest, after)-min(lowest, after) < int64(req.Limit) {
			party, lowest, highest = append(party, r), min(lowest, after), max(highest, after)
			req.Spans[0].First = lowest + 1
		}
	}
	for _, r := range party {
		req.Readers, req.Gaps = append(req.Readers, r.Subscriber), append(req.Gaps, r.cursor.Gaps()...)
	}
	req.Gaps = cursor.Union(req.Gaps)
	return party, req, nil
}

func (o *owner) loadSpans(ctx context.Context, r *reader) error {
	if !r.cursor.NeedsSpans() {
		return nil
	}
	spans, complete, err := o.source.Unmarked(ctx, r.Name, r.cursor.At())
	if err != nil {
		return err
	}
	r.cursor.SetSpans(spans, complete)
	if after, ok := r.cursor.Tail(); !ok || after > r.cursor.At() {
		r.passBits()
	}
	return nil
}

// fetched is what became of a page.
type fetched struct {
	used  bool // by some reader
	empty bool // nobody had anything to read
	new   int  // events that the first of those readers had not had in memory
}

// fetchFor reads a page and hands its rows to the lanes, late commits first. A reader that cannot
// use the page stays behind.
func (o *owner) fetchFor(ctx context.Context, party []*reader, req fetch.Request) (result fetched, err error) {
	for _, r := range party {
		r.behind, r.served[schedule.Fetching] = true, o.turns.Now
	}
	p, err := o.readPage(ctx, party, req)
	if err != nil {
		return result, err
	}
	if ended, err := o.askAfterSlow(ctx, party); ended || err != nil {
		return result, err
	}
	party, late, err := o.takeLate(ctx, party, p.Below, req)
	if err != nil || len(party) == 0 {
		return result, err
	}
	result = fetched{used: true, empty: len(p.Rows)+late == 0, new: late}
	ids := make([]int64, len(p.Rows))
	for i, e := range p.Rows {
		ids[i] = e.ID
	}
	for i, rows := range queue.ForEach(p.Rows, len(party)) {
		r, past := party[i], 0
		if after, ok := r.cursor.Tail(); ok {
			past, _ = slices.BinarySearch(ids, after+1)
		}
		o.assign(r, rows[past:])
		taken, fresh := r.lanes.OfferPage(rows[past:])
		r.behind = !r.cursor.Scanned(ids[past:], taken, req.Limit-past)
		if i == 0 {
			result.new += fresh
		}
	}
	o.handlers.Start()
	runtime.Gosched() // let them run before this goroutine asks the database again
	return result, nil
}

// readPage asks whether rows are blocked only for readers that may have an event in retry or dead.
func (o *owner) readPage(ctx context.Context, party []*reader, req fetch.Request) (p fetch.Page, err error) {
	began := time.Now()
	for read := false; ; read = true {
		var blockable []string
		for _, r := range party {
			if r.noteRetries(p.Rows); o.mayBlock(r) {
				blockable = append(blockable, r.Name)
			}
		}
		if read && len(blockable) == len(req.Blockable) { // else the page shows such an event
			break
		}
		req.Blockable = blockable
		if p, err = o.source.Page(ctx, req); err != nil {
			return p, err
		}
	}
	if told := o.cfg.Observer.Fetched; told != nil {
		told(len(p.Rows), time.Since(began))
	}
	return p, nil
}

// askAfterSlow reports whether a transaction that was set apart has ended. The page may have later
// events then than those that the transaction has committed.
func (o *owner) askAfterSlow(ctx context.Context, party []*reader) (bool, error) {
	var apart []string
	for _, r := range party {
		apart = append(apart, r.cursor.Apart()...)
	}
	if len(apart) == 0 {
		return false, nil
	}
	ended, err := o.source.Ended(ctx, apart)
	if len(ended) > 0 {
		for _, r := range party {
			r.cursor.Ended(ended)
		}
	}
	return len(ended) > 0, err
}

// takeLate takes in ids that appeared below the cursors, and counts them. A few are read by id; for
// many a cursor goes back. It returns the readers that can use the page that the ids came with.
func (o *owner) takeLate(ctx context.Context, party []*reader, below []int64, req fetch.Request) (ready []*reader, n int, err error) {
	if len(below) == 0 {
		return party, 0, nil
	}
	var ids []int64
	for _, r := range party {
		late := r.cursor.Late(below)
		if rows, _ := r.lanes.Room(); len(late) > max(0, min(o.cfg.MaxBatchSize, rows)) {
			r.goBack(late[0] - 1)
			continue
		}
		ready, ids = append(ready, r), append(ids, late...)
	}
	if slices.Sort(ids); len(ids) == 0 {
		return ready, 0, nil
	}
	ids = slices.Compact(ids)
	found, err := o.source.ByID(ctx, req.Readers, ids, req.MaxBytes)
	if err != nil {
		return nil, 0, err
	}
	party, ready = ready, nil
	for i, rows := range queue.ForEach(found, len(party)) {
		if r := party[i]; o.offerLate(r, r.cursor.Late(ids), rows) {
			ready = append(ready, r)
		}
	}
	return ready, len(ids), nil
}

// offerLate hands a reader its late commits, and reports whether the page that they came with is
// still good. If one of them cannot be handled now, the page's later events would overtake it.
func (o *owner) offerLate(r *reader, late []int64, rows []*queue.Row) bool {
	marked := func(e *queue.Row) bool { return slices.Contains(e.MarkedFor, r.Name) }
	stale := slices.ContainsFunc(rows, marked) && r.passBits()
	rows = slices.DeleteFunc(rows, func(e *queue.Row) bool {
		_, own := slices.BinarySearch(late, e.ID)
		return !own || marked(e)
	})
	r.noteRetries(rows)
	o.assign(r, rows)
	if taken, _ := r.lanes.OfferPage(rows); taken < len(rows) {
		r.goBack(rows[taken].ID - 1)
		return false
	}
	r.cursor.Seen(late)
	return !stale && !slices.ContainsFunc(rows, func(e *queue.Row) bool { return e.State != queue.Pending || e.Blocked })
}

// wantsReading reports whether to read the sequence. While events come fast they bring the cursor
// no rest, so that a reading now and then does as well. And while announcements come often, a
// reading tells whether publishers wait for one another, also if no cursor has a use for it.
func (o *owner) wantsReading(party []*reader, now time.Time) bool {
	rested := !now.Before(o.read.Add(readPause))
	wanted := slices.ContainsFunc(party, func(r *reader) bool { return r.cursor.WantsReading() })
	if o.pace.Open {
		return wanted && rested
	}
	return wanted || o.pace.Frequent && rested
}

// readSequence takes the watermarks on. It may also find that the sequence was set back. New events
// are below the cursors then, so everything is read again.
func (o *owner) readSequence(ctx context.Context, party []*reader) error {
	q, err := o.source.Sequence(ctx)
	if err != nil {
		return err
	}
	o.read = time.Now()
	o.pace.Publishing(len(q.Holders))
	o.pace.Waiting(o.read, q.Notifying)
	for _, r := range o.readers {
		if !r.cursor.WantsReading() && !slices.Contains(party, r) {
			continue
		}
		if !o.warned && r.cursor.Above(q.LastValue) {
			o.warned = true
			o.log.Warn().Int64("event_id", r.cursor.At()).Int64("sequence", q.LastValue).
				Msg("ids_above_sequence: each fetch reads them anew; see \"Ids above the sequence\" in docs/operations.md")
		}
		if r.cursor.Sequence(q.LastValue, q.Holders) {
			r.behind = true
		}
		if slow := r.cursor.Slow(); len(slow) > 0 {
			xids, err := o.source.Transactions(ctx, slow)
			if err != nil {
				return err
			}
			r.cursor.SetApart(xids)
		}
	}
	return nil
}
