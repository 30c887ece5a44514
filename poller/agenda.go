package poller

import (
	"context"
	"time"

	"github.com/outbox/outbox/poller/internal/schedule"
)

// agenda collects what the loop could do now, and when there will be more.
type agenda struct {
	now, next time.Time
	ready     [schedule.Tasks]bool
	reader    [schedule.Tasks]*reader // who has waited longest for the task
}

// wakeAt makes the loop look again at a time; zero: never.
func (a *agenda) wakeAt(t time.Time) {
	if !t.IsZero() && t.Before(a.next) {
		a.next = t
	}
}

// add takes in a task that a reader needs from some time on.
func (a *agenda) add(t schedule.Task, r *reader, from time.Time) {
	switch {
	case from.After(a.now):
		a.wakeAt(from)
	case !a.ready[t] || r.served[t] < a.reader[t].served[t]:
		a.ready[t] = true
		a.reader[t] = r
	}
}

// choose returns what to do now, with tasks and readers taking turns. Or it returns nil, and when
// there will be something if nothing wakes the loop before.
func (o *owner) choose() (work func(context.Context) error, next time.Time) {
	now := time.Now()
	if !o.knowsStates || !now.Before(o.statesAt) {
		return o.readStates, next
	}
	a := agenda{now: now, next: o.statesAt}
	fetchAt, _ := o.nextFetch(now)
	fetches := false
	for _, r := range o.readers {
		fetches = o.plan(&a, r, fetchAt) || fetches
	}
	if !fetches {
		a.wakeAt(o.relayWhileFull(now))
	}
	a.ready[schedule.Balancing], next = o.wantsBalance(now)
	a.wakeAt(next)

	t := o.turns.Next(a.ready)
	switch t {
	case schedule.NoTask:
		return nil, a.next
	case schedule.Balancing:
		return o.balance, a.next
	}
	r := a.reader[t]
	r.served[t] = o.turns.Now
	return func(ctx context.Context) error {
		err := readerTasks[t](o, ctx, r)
		o.sizes[t].Note(err)
		return err
	}, a.next
}

var readerTasks = [schedule.Tasks]func(*owner, context.Context, *reader) error{
	schedule.Reloading:     (*owner).reloadLanes,
	schedule.Fetching:      (*owner).fetchPage,
	schedule.LookingForDue: (*owner).lookForDue,
	schedule.Preparing:     (*owner).prepare,
	schedule.Sweeping:      (*owner).sweepSlice,
}

// plan adds a reader's tasks to the agenda, and reports whether the reader can fetch. A task that
// lacks room waits for a settlement, not for a time.
func (o *owner) plan(a *agenda, r *reader, fetchAt time.Time) (fetches bool) {
	if r.walking {
		a.add(schedule.Preparing, r, r.prepareAt)
		return false
	}
	a.wakeAt(r.lanes.StartAt())
	rows, bytes := r.lanes.Room()
	waiting := r.lanes.WaitingReloads()
	if waiting > 0 && rows > 0 && bytes > 0 {
		a.add(schedule.Reloading, r, a.now)
	}
	fetches = (o.held.mine() != 0 || o.held.keeper) && r.hasRoom(rows, bytes)
	if fetches {
		switch {
		case r.behind:
			fetchAt = r.nextPage(a.now, o.woken)
		case r.cursor.WantsFetch() && !o.pace.Open:
			fetchAt = a.now
		}
		a.add(schedule.Fetching, r, fetchAt)
	}
	if waiting >= o.cfg.MaxBatchSize { // the other tasks add lanes that wait, which take memory
		if o.sweeping == r && len(o.readers) > 1 {
			o.sweeping = nil // the others need their turn
		}
		return fetches
	}
	switch {
	case r.resumed || len(r.recalls) > 0:
		a.add(schedule.LookingForDue, r, a.now)
	case !r.retries.Next.IsZero() && r.lanes.WantsRetries():
		a.add(schedule.LookingForDue, r, r.retries.Next)
	}
	if r.onward && !r.paused && rows > 0 {
		a.add(schedule.Preparing, r, r.prepareAt)
	}
	if o.sweeping == nil || o.sweeping == r {
		a.add(schedule.Sweeping, r, o.sweepAt)
	}
	return fetches
}

// nextFetch returns when all readers are to fetch, and why.
func (o *owner) nextFetch(now time.Time) (time.Time, schedule.Reason) {
	return o.pace.Next(now, schedule.Signs{Woken: o.woken, Listening: o.cfg.Listening(), Announced: o.gate.Closed()})
}

// sharedPage is how many owed rows a statement writes or reads in a program with several
// subscribers. The others' fetches wait for that statement, which takes about 3 ms.
const sharedPage = 100

// pageOf returns the page size of a task that works through a replay or a walk, at most rows.
func (o *owner) pageOf(t schedule.Task, rows, shared int) int {
	if len(o.readers) > 1 {
		rows = min(rows, shared)
	}
	return o.sizes[t].Of(rows)
}
