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

// fetchPage reads a page for a reader, and for the others that stand at the same place.
func (o *owner) fetchPage(ctx context.Context, lead *reader) error {
	began := time.Now()
	from := max(lead.cursor.At(), 0)
	wasBehind := lead.behind
	at, why := o.nextFetch(began)
	called := !began.Before(at) // by a wake or a timer, which is for all readers
	party, req, err := o.gather(ctx, lead)
	if err != nil {
		return err
	}
	round := called || len(party) == len(o.readers)
	heard := o.heard
	if round {
		o.heard = 0
		o.woken = false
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
	now := time.Now()
	events := found.new
	if !o.warned { // the gate is for the events of all replicas and groups
		events = max(events, int(min(max(lead.cursor.At(), 0)-from, int64(req.Limit))))
	}
	if round {
		if why == schedule.ForWake && heard == 0 && o.held.shared && !o.held.keeper {
			o.pace.Announced(now, events) // by the keeper's relay: if they come fast, this worker polls too
		}
		o.endRound(now, found.took, events)
		o.judgeWakes(found.new, heard > 0 || o.inbox.announced(), why == schedule.ForPoll)
	}
	if o.wantsReading(party, now) || why == schedule.ForWake && found.empty {
		return o.readSequence(ctx, party)
	}
	return nil
}

// endRound takes in a fetch for all readers, which has found so many events of any worker.
func (o *owner) endRound(now time.Time, took time.Duration, events int) {
	o.pace.RestartPoll(now, o.cfg.Listening())
	o.pace.Fetched(now, took, events)
	o.relayAfterFetch(now)
}

// gather returns who shares a page with a reader, and the page. A reader with any room left takes
// the whole page, so that readers of the same speed stay together.
func (o *owner) gather(ctx context.Context, lead *reader) (party []*reader, req fetch.Request, err error) {
	rows, bytes := lead.lanes.Room()
	req.MaxBytes = min(bytes, o.cfg.MaxBatchBytes)
	page, _ := lead.pageSize()
	req.Limit = o.sizes[schedule.Fetching].Of(lead.fitting(min(page, rows), req.MaxBytes))
	req.Expected = lead.cursor.Expected(req.Limit)
	if err := o.loadSpans(ctx, lead); err != nil {
		return nil, req, err
	}
	party = []*reader{lead}
	req.Spans = slices.Clone(lead.cursor.Spans())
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
		if after, ok := r.cursor.Tail(); ok && uint64(max(highest, after)-min(lowest, after)) < uint64(req.Limit) {
			party = append(party, r)
			lowest = min(lowest, after)
			highest = max(highest, after)
			req.Spans[0].First = lowest + 1
		}
	}
	for _, r := range party {
		req.Readers = append(req.Readers, r.Subscriber)
		req.Gaps = append(req.Gaps, r.cursor.Gaps()...)
	}
	req.Gaps = cursor.Union(req.Gaps)
	return party, req, nil
}

// mostSpans is how many unmarked spans are read at once.
const mostSpans = 2000

func (o *owner) loadSpans(ctx context.Context, r *reader) error {
	if !r.cursor.NeedsSpans() {
		return nil
	}
	spans, complete, err := o.source.Unmarked(ctx, r.Name, r.cursor.At(), o.sizes[schedule.Fetching].Cap(mostSpans))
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
	used  bool          // by some reader
	empty bool          // nobody had anything to read
	new   int           // events that the first of those readers had not had in memory
	took  time.Duration // by the statement
}

// fetchFor reads a page and hands its rows to the lanes, late commits first. A reader that cannot
// use the page stays behind.
func (o *owner) fetchFor(ctx context.Context, party []*reader, req fetch.Request) (result fetched, err error) {
	for _, r := range party {
		r.behind = true
		r.served[schedule.Fetching] = o.turns.Now
	}
	began := time.Now()
	p, err := o.readPage(ctx, party, req)
	if err != nil {
		return result, err
	}
	took := time.Since(began)
	if o.cfg.Observer.Fetched != nil {
		o.cfg.Observer.Fetched(len(p.Rows), took)
	}
	if ended, err := o.askAfterSlow(ctx, party); ended || err != nil {
		return result, err
	}
	party, late, err := o.takeLate(ctx, party, p, req)
	if err != nil || len(party) == 0 {
		return result, err
	}
	result = fetched{used: true, empty: len(p.Rows)+late == 0, new: late, took: took}
	ids := make([]int64, len(p.Rows))
	for i, e := range p.Rows {
		ids[i] = e.ID
	}
	for i, rows := range queue.ForEach(p.Rows, len(party)) {
		r := party[i]
		past := 0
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

// readPage asks whether rows are blocked only for readers that may have an event in retry.
func (o *owner) readPage(ctx context.Context, party []*reader, req fetch.Request) (p fetch.Page, err error) {
	for read := false; ; read = true {
		var blockable []string
		for _, r := range party {
			if p.Retried {
				r.retries.FromStart(time.Now())
			}
			r.noteRetries(p.Late)
			r.noteRetries(p.Rows)
			if o.mayBlock(r) {
				blockable = append(blockable, r.Name)
			}
		}
		if read && len(blockable) == len(req.Blockable) { // else the page shows such an event
			break
		}
		req.Blockable = blockable
		p, err = o.source.Page(ctx, req)
		if err != nil {
			return p, err
		}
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
