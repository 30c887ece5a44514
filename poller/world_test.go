package poller

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/worker/roster"
	"github.com/outbox/outbox/poller/internal/fetch"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/schedule"
)

// world is one run: a database, a loop, and everything around it.
type world struct {
	*rapid.T
	db   *table
	loop *driven

	running   []*queue.Row
	handled   []queue.Outcome    // not written
	committed []queue.Settlement // written; the loop has not been told
	unknown   []queue.Outcome    // written, but the answer was lost: they will be written again
	fate      map[call]dispatch.Kind
	closed    map[call]bool               // some handler has delivered it, or given it up
	refused   map[int64]bool              // the database did not take their outcomes: their order is not promised
	followers map[*queue.Row][]*queue.Row // of a running event, in its batch

	erased        map[int64]int64 // the number of each erased event's erasure; nil: nobody erases
	redrivesHeard int             // by the session
	erasuresRead  int64           // by the loop

	returned string   // a subscriber that was missing
	succeeds bool     // other workers take over
	foreign  bool     // ids that are not from the sequence
	silently bool     // a person has redriven a dead letter, and told nobody
	overlap  bool     // two workers have had handlers at once: both can have got an event
	former   []*world // workers that do not own the outbox any more, and whose handlers are still at work
	quiet    bool     // nothing happens around the loop any more

	mine    partition.Set // whose events the statements are about
	cluster *cluster      // of workers that share; nil: there is one
}

// table is the database as this worker sees it.
func (w *world) table() *table {
	w.db.Share(w.mine)
	return w.db
}

func (w *world) Share(mine partition.Set) { w.mine = mine }

// call is an event for a subscriber.
type call struct {
	subscriber string
	id         int64
}

// historySteps is how many things happen before a world comes to rest.
var historySteps = 150

const worldAggregates = 3

// worldAudience says who gets events of a type.
func worldAudience(subscribers int) func(string) []int {
	all := []int{0, 1, 2}[:subscribers]
	return func(eventType string) []int {
		switch eventType {
		case "ForFirst":
			return all[:1]
		case "ForNobody":
			return nil
		default:
			return all
		}
	}
}

func newWorld(t *rapid.T, ordering Ordering, subscribers int) *world {
	w := &world{
		T:       t,
		db:      &table{holdBack: ordering == PerAggregate, hears: rapid.Bool().Draw(t, "hears retries")},
		fate:    map[call]dispatch.Kind{},
		closed:  map[call]bool{},
		refused: map[int64]bool{}, followers: map[*queue.Row][]*queue.Row{},
	}
	w.employ(worldConfig(t, ordering, subscribers))
	if !w.db.named() && below(4).Draw(t, "returns") == 3 {
		w.miss(pick(w, w.names()))
	}
	if w.db.named() && below(4).Draw(t, "has a past") == 3 {
		w.precede()
	}
	return w
}

// miss begins the history with events of which some were published while a subscriber was missing.
func (w *world) miss(name string) {
	w.db.returning = name
	w.returned = name
	for range 8 {
		tx := w.db.begin(tableKey(1 + below(2).Draw(w.T, "aggregate")))
		w.publish(tx)
		r := tx.drawn[0]
		w.db.commit(tx)
		r.published = rapid.Bool().Draw(w.T, "published")
		for _, other := range w.names() {
			if other != name {
				r.bits |= w.db.bit(other)
				w.fate[call{other, r.id}] = dispatch.Delivered
				w.closed[call{other, r.id}] = true
			}
		}
	}
}

// precede begins the history with events of which some were published before the subscribers' time.
func (w *world) precede() {
	for range 6 {
		tx := w.db.begin(tableKey(1 + below(2).Draw(w.T, "aggregate")))
		w.publish(tx)
		r := tx.drawn[0]
		w.db.commit(tx)
		r.earlier = below(4).Draw(w.T, "earlier") > 0
		r.published = r.earlier
		for _, name := range w.names() {
			if r.earlier {
				w.fate[call{name, r.id}] = dispatch.Delivered
				w.closed[call{name, r.id}] = true
			}
		}
	}
}

func (w *world) names() []string { return w.db.program.Names() }

func (w *world) register(p *roster.Program) { w.db.register(p) }

func worldConfig(t *rapid.T, ordering Ordering, subscribers int) Config {
	cfg := Config{
		Ordering:      ordering,
		BatchSize:     rapid.IntRange(1, 3).Draw(t, "batch size"),
		MaxBatchBytes: rapid.SampledFrom([]int{1, 5, 1000}).Draw(t, "batch bytes"),
		Concurrency:   rapid.IntRange(1, 4).Draw(t, "concurrency"),
		LaneCap:       rapid.IntRange(1, 3).Draw(t, "lane cap"),
		PollInterval:  time.Hour, DegradedPollInterval: time.Hour, // a poll is made by hand
	}
	cfg.MaxBatchSize = cfg.BatchSize + rapid.IntRange(0, 4).Draw(t, "batch growth")
	cfg.Subscribers = []string{"first", "second", "third"}[:subscribers]
	cfg.Types = [][]string{{"Happened", "ForFirst"}, {"Happened"}, {"Happened"}}[:subscribers]
	cfg.Group = rapid.SampledFrom([]string{"", "group"}).Draw(t, "group")
	cfg.Audience = worldAudience(subscribers)
	if rapid.Bool().Draw(t, "batches") {
		cfg.TakesBatches = func(int, string) bool { return true }
	}
	return cfg
}

// employ has a new worker own the outbox.
func (w *world) employ(cfg Config) {
	w.mine = partition.All
	w.loop = newOwner(w, w, cfg)
	w.loop.knowsStates = false
	w.collect()
}

// collect has the world keep what the worker gives to its settler.
func (w *world) collect() {
	w.loop.poller.settle = func(o queue.Outcome) {
		w.handled = append(w.handled, o)
		c := call{w.names()[o.Row.Subscriber], o.Row.ID}
		if o.Result.Kind == dispatch.Retry && w.db.lossOf(o.Row) == 0 && w.fate[c] != dispatch.Delivered {
			w.fate[c] = dispatch.Retry // also of a parked event, which no handler has had
		}
	}
}

// succeed has another worker own the outbox, while the handlers of this one are still at work.
func (w *world) succeed() {
	w.Log("another worker takes over")
	w.leaveBehind()
	w.employ(*w.loop.cfg)
}

// leaveBehind makes what is in flight the business of a former owner.
func (w *world) leaveBehind() {
	w.loop.memory.Discard()
	w.overlap = true
	former := *w
	former.loop = new(*w.loop)
	former.former = nil
	former.collect()
	w.former = append(w.former, &former)
	w.running = nil
	w.handled = nil
	w.committed = nil
	w.unknown = nil
}

// linger is something that a former owner still does.
func (w *world) linger() {
	if f := pick(w, w.former); f != nil {
		if r := pick(w, f.running); r != nil {
			f.end(r, []dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}[below(3).Draw(w.T, "outcome")])
		} else {
			f.write()
		}
	}
}

// step is one thing that the loop does, or that happens around it.
func (w *world) step() {
	switch below(12).Draw(w.T, "step") {
	case 0:
		w.do(schedule.Preparing)
	case 1, 2, 3:
		w.do(schedule.Fetching)
	case 4:
		w.do(schedule.Reloading)
	case 5:
		w.do(schedule.LookingForDue)
	case 6:
		w.do(schedule.Sweeping)
	case 7:
		switch n := below(8).Draw(w.T, "lose ownership"); {
		case n == 7 && w.foreign && w.cluster == nil, n >= 4 && w.succeeds:
			w.succeed()
		case n == 5 && below(4).Draw(w.T, "outage") == 3:
			w.quiet = true
			w.outage()
			w.quiet = false
		case n >= 6 && w.cluster != nil && w.cluster.crashes:
			w.cluster.lose(w)
		case n >= 6:
			w.Log("lose ownership")
			w.beginAnew()
		}
	default:
		w.happen()
	}
	w.check()
}

// do lets the loop do a task for some reader, whatever its timers say.
func (w *world) do(t schedule.Task) {
	o := w.loop
	o.readInbox()
	if !o.knowsStates {
		if err := o.readStates(context.Background()); err != nil {
			w.must(err)
			return
		}
	}
	o.watchReceivers()
	r := pick(w, o.readers)
	if t == schedule.Sweeping {
		r = cmp.Or(o.sweeping, r)
	}
	rows, bytes := r.lanes.Room()
	switch {
	case r.walking:
		t = schedule.Preparing
	case t == schedule.Preparing && !r.onward, t == schedule.LookingForDue && r.retries.Next.IsZero(), t <= schedule.Fetching && (rows <= 0 || bytes <= 0):
		return
	case t == schedule.Fetching && below(4).Draw(w.T, "slow") == 3: // as after many readings
		xids, _ := w.db.Transactions(context.Background(), w.db.holders())
		r.cursor.SetApart(xids)
	}
	w.must(readerTasks[t](o.owner, context.Background(), r))
	w.Logf("task %d for %s, which is at %d and sure of %d", t, r.Name, r.cursor.At(), r.cursor.Sure())
}

// sweepAll takes each pass of the sweep from the lowest id to the end, for each reader. It also
// lets the minute pass after which the loop scans for retries from the start.
func (w *world) sweepAll() {
	w.loop.readInbox()
	w.loop.knowsStates = false
	for _, r := range w.loop.readers {
		r.swept = fetch.NewPasses()
		for range len(w.db.records)/2 + 1 {
			w.must(w.loop.sweepSlice(context.Background(), r))
		}
		stored, _ := w.table().States(context.Background())
		r.pollRetries(stored[r.index], time.Now().Add(time.Minute))
		if !r.retries.Next.IsZero() {
			r.retries.Next = time.Now()
		}
	}
}

// stamp sets published_at. Beside a named group, the unnamed one can do that to any event.
func (w *world) stamp() {
	if r := pick(w, w.db.records); r != nil && w.db.named() {
		r.published = true
	}
	w.db.stamp()
}

// beginAnew is what the poller does when it owns the outbox again, and when the server has refused
// a statement.
func (w *world) beginAnew() {
	w.loop.memory.Discard()
	w.loop.owner = w.loop.poller.newOwner(w.loop.term)
}

var errNotNow = errors.New("the server refuses")

func (w *world) must(err error) {
	switch {
	case errors.Is(err, errNotNow):
		w.beginAnew()
	case err != nil:
		w.Fatal(err)
	}
}

// happen is one thing that does not come from the loop.
func (w *world) happen() {
	switch below(20).Draw(w.T, "happens") {
	case 0:
		w.linger()
		if w.erased != nil && below(3).Draw(w.T, "erase") == 2 {
			w.erase()
		}
	case 1, 2:
		if key := tableKey(1 + below(worldAggregates).Draw(w.T, "aggregate")); w.foreign || !w.db.writes(key) {
			w.publish(w.db.begin(key))
		}
	case 3:
		if tx := pick(w, w.db.open); tx != nil {
			w.publish(tx)
		}
	case 4, 5:
		if tx := pick(w, w.db.open); tx != nil {
			w.Logf("%s commits", tx.name)
			w.db.commit(tx)
		}
	case 6:
		if tx := pick(w, w.db.open); tx != nil {
			w.Logf("%s rolls back", tx.name)
			w.db.rollback(tx)
		}
	case 7, 8:
		w.start()
	case 9, 10:
		if r := pick(w, w.running); r != nil {
			w.end(r, []dispatch.Kind{dispatch.Delivered, dispatch.Delivered, dispatch.Retry, dispatch.Dead}[below(4).Draw(w.T, "outcome")])
		}
	case 11:
		w.write()
	case 12:
		w.report()
	case 13:
		w.db.now += int64(1 + below(10).Draw(w.T, "µs"))
	case 15:
		w.stamp()
	case 19:
		name := pick(w, w.names())
		w.db.advance(name)
		w.Logf("the checkpoint of %s is %v", name, w.db.checkpoint(name))
	case 16:
		w.redriveOwed()
	case 17:
		w.pause()
	case 18:
		w.replay()
	case 14:
		if w.foreign && rapid.Bool().Draw(w.T, "disturb") {
			w.disturb()
		} else {
			w.redrive()
		}
	}
}

// below draws evenly from 0 to n-1; rapid's own ranges prefer small numbers.
func below(n int) *rapid.Generator[int] {
	if n == 1 {
		return rapid.Just(0)
	}
	return rapid.Custom(func(t *rapid.T) (drawn int) {
		for bit := 1; bit < n; bit <<= 1 {
			if rapid.Bool().Draw(t, "bit") {
				drawn |= bit
			}
		}
		return drawn % n
	})
}

// pick returns one of a list, the zero value of an empty one.
func pick[T any](w *world, list []T) (one T) {
	if len(list) == 0 {
		return one
	}
	return list[below(len(list)).Draw(w.T, "which")]
}

func (w *world) publish(tx *transaction) {
	id := w.db.draw(tx, 1+below(4).Draw(w.T, "size"))
	if n := below(8).Draw(w.T, "type"); n > 5 {
		tx.drawn[len(tx.drawn)-1].eventType = []string{"ForFirst", "ForNobody"}[n-6]
	}
	w.Logf("%s draws %d of %d, %s", tx.name, id, tx.key.ID[15], tx.drawn[len(tx.drawn)-1].eventType)
}

// start lets a handler take an event, perhaps into a batch, and checks that it may.
func (w *world) start() bool {
	fits := func(r *queue.Row) bool {
		return r.State == queue.Pending && !r.Suspect && !r.Unwanted && rapid.Bool().Draw(w.T, "fits")
	}
	first := w.loop.memory.Next()
	if first == nil {
		return false
	}
	runs := []queue.Run{{first}}
	if fits(first) {
		runs = first.Queue().Gather(first, 6, fits)
	}
	for _, run := range runs {
		r := run[0]
		for _, other := range w.cluster.running(w) {
			if other.Aggregate == r.Aggregate && other.Subscriber == r.Subscriber {
				w.Fatalf("event %d was started while %d of its aggregate was running", r.ID, other.ID)
			}
		}
		w.mayStart(r)
		w.followers[r] = run[1:]
		w.running = append(w.running, r)
	}
	return true
}

func (w *world) mayStart(r *queue.Row) {
	name := w.names()[r.Subscriber]
	w.Logf("start %d of %d for %s", r.ID, r.Aggregate.ID[15], name)
	if w.startsErased(r) {
		return
	}
	if !w.overlap {
		known := w.db.lacked(name, w.db.record(r.ID))
		if known == nil || known.RetryCount != r.RetryCount || !known.Owed && w.db.state(w.db.record(r.ID)) > queue.Due {
			w.Fatalf("event %d was started as it had been before it was settled", r.ID)
		}
	}
	if slices.ContainsFunc(w.cluster.unsettled(w), func(o queue.Outcome) bool { return o.Row.ID == r.ID && o.Row.Subscriber == r.Subscriber }) {
		w.Fatalf("event %d was started again for %s before its outcome was settled", r.ID, name)
	}
	if w.foreign || r.Unwanted {
		return
	}
	if !w.overlap && !w.refused[r.ID] && w.fate[call{name, r.ID}] == dispatch.Delivered {
		w.Fatalf("%s gets event %d again: %s", name, r.ID, w.describe())
	}
	for _, earlier := range w.db.records {
		if earlier.key != r.Aggregate || earlier.id >= r.ID || !w.db.wants(name, earlier) || w.refused[earlier.id] {
			continue
		}
		if w.overlap && w.closed[call{name, earlier.id}] { // a repeat can come at any time
			continue
		}
		fate, ended := w.fate[call{name, earlier.id}]
		unordered := !w.db.holdBack && (ended || r.Owed || w.db.marked(earlier, name) || w.returned == name)
		if !unordered && (!ended || fate == dispatch.Retry) {
			w.Fatalf("event %d was started for %s before %d of its aggregate (%s): %s", r.ID, name, earlier.id, fate, w.describe())
		}
	}
}

// end is the end of a handler. If the handler had a batch, some events before are delivered.
func (w *world) end(r *queue.Row, kind dispatch.Kind) {
	w.running = slices.DeleteFunc(w.running, func(other *queue.Row) bool { return other == r })
	run := append([]*queue.Row{r}, w.followers[r]...)
	delete(w.followers, r)
	outcomes := make([]dispatch.Outcome, len(run))
	last := len(run) - 1
	if kind != dispatch.Delivered {
		last = below(len(run)).Draw(w.T, "fails")
	}
	for i, r := range run[:last+1] {
		if i > 0 && w.db.lossOf(r) == 0 {
			w.mayStart(r)
		}
		result := &outcomes[i]
		result.Kind = kind
		switch {
		case r.Unwanted && r.Owed: // as package deliver does
			result.Kind = dispatch.Dead
		case r.Unwanted || i < last:
			result.Kind = dispatch.Delivered
		case kind == dispatch.Retry:
			result.Delay = time.Duration(below(6).Draw(w.T, "delay")) * time.Microsecond
			result.Unavailable = below(2).Draw(w.T, "unavailable") == 1
			result.Free = below(4).Draw(w.T, "free") == 3
			result.Surely = result.Unavailable && result.Free
			switch n := below(4).Draw(w.T, "scope"); {
			case n == 3:
				result.Scope = dispatch.ScopeDestination
			case n == 2 && !result.Unavailable:
				result.Scope = dispatch.ScopeRate
				result.Free = true
			case n == 1:
				result.OfBatch = true
			}
		}
		c := call{w.names()[r.Subscriber], r.ID}
		w.Logf("end %d for %s: %s", r.ID, c.subscriber, result.Kind)
		w.closed[c] = w.closed[c] || result.Kind != dispatch.Retry
		if w.db.lossOf(r) == 0 && (!w.overlap || w.fate[c] != dispatch.Delivered) {
			w.fate[c] = result.Kind
		}
	}
	queue.Run(run).End(outcomes)
}

// outage lets calls fail until a receiver may count as away.
func (w *world) outage() {
	scope := pick(w, []dispatch.Scope{dispatch.ScopeDestination, dispatch.ScopeReceiver})
	for range 16 {
		for _, t := range []schedule.Task{schedule.Fetching, schedule.LookingForDue, schedule.Reloading} {
			w.do(t)
		}
		for n := 0; n < 3 && w.start(); n++ {
			r := w.running[len(w.running)-1]
			if r.Unwanted {
				w.end(r, dispatch.Delivered)
				continue
			}
			run := append([]*queue.Row{r}, w.followers[r]...)
			delete(w.followers, r)
			w.running = w.running[:len(w.running)-1]
			w.Logf("%d meets an outage", r.ID)
			queue.Run(run).End([]dispatch.Outcome{{Kind: dispatch.Retry, Unavailable: true, Scope: scope, Delay: time.Duration(n) * 9 * time.Microsecond}})
		}
		w.write()
		w.report()
		w.db.now += 4
		w.check()
	}
}

// write commits all outcomes that wait. Now and then one is refused and becomes a retry, or the
// answer is lost.
func (w *world) write() {
	batch := append(w.unknown, w.handled...)
	slices.SortStableFunc(batch, func(a, b queue.Outcome) int { return cmp.Compare(a.Row.ID, b.Row.ID) })
	w.unknown = nil
	w.handled = nil
	for i := range batch {
		if below(10).Draw(w.T, "refused") == 9 {
			batch[i].Result = &dispatch.Outcome{Kind: dispatch.Retry}
			w.refused[batch[i].Row.ID] = true
			w.Logf("%d is refused", batch[i].Row.ID)
		}
	}
	written := w.db.settle(batch)
	if below(10).Draw(w.T, "answer lost") == 9 {
		w.unknown = batch
		w.Logf("%d written, answer lost", len(batch))
		return
	}
	w.Logf("%d written", len(batch))
	w.committed = append(w.committed, written...)
}

// report tells the loop what has been written.
func (w *world) report() {
	w.loop.poller.tookSettled(w.committed)
	w.committed = nil
}

// unsettled returns the outcomes of which the loop has not taken in the settlement.
func (w *world) unsettled() (list []queue.Outcome) {
	list = slices.Concat(w.handled, w.unknown)
	for _, s := range slices.Concat(append(w.loop.inbox.news.settled, w.committed)...) {
		list = append(list, s.Outcome)
	}
	return list
}

// redrive is a person who gives a dead letter another chance.
func (w *world) redrive() {
	for _, r := range w.db.records {
		if !r.published && r.retryAt == deadLetter {
			w.Logf("redrive %d", r.id)
			r.retryAt = w.db.now
			w.db.redrives++
			if rapid.Bool().Draw(w.T, "tell") {
				w.cluster.redriven(w)
			}
			// A loop that has yet to hear that the event died takes it for one in flight.
			died := slices.ContainsFunc(w.cluster.unsettledAnywhere(w), func(o queue.Outcome) bool { return o.Row.ID == r.id })
			w.silently = w.silently || died || !w.loop.inbox.news.redriven
			return
		}
	}
}

// redriveOwed is a person who gives a subscriber another chance with a dead letter.
func (w *world) redriveOwed() {
	for _, d := range w.db.owed {
		if !d.live() && d.subscriber != "" {
			w.Logf("redrive %d for %s", d.id, d.subscriber)
			d.retryAt = w.db.now
			w.db.redrives++
			if rapid.Bool().Draw(w.T, "tell") {
				w.cluster.redriven(w)
			}
			w.silently = w.silently || !w.loop.inbox.news.redriven ||
				slices.ContainsFunc(w.cluster.unsettledAnywhere(w), func(o queue.Outcome) bool { return o.Row.ID == d.id })
			return
		}
	}
}

// pause is an operator who pauses a subscriber, or resumes it.
func (w *world) pause() {
	name := pick(w, w.names())
	if i := slices.Index(w.db.pausedNames, name); i >= 0 {
		w.Logf("resume %s", name)
		w.db.pausedNames = slices.Delete(w.db.pausedNames, i, i+1)
	} else {
		w.Logf("pause %s", name)
		w.db.pausedNames = append(w.db.pausedNames, name)
	}
	w.cluster.redriven(w)
}

// replay is an operator who sends a subscriber the events of an aggregate again, from one on.
func (w *world) replay() {
	name := pick(w, w.names())
	from := pick(w, w.db.records)
	if from == nil || !w.db.marked(from, name) {
		return
	}
	if d := w.db.owe(from, name); d.live() {
		w.Logf("replay from %d of %d to %s", from.id, from.key.ID[15], name)
		d.onward = true
		w.cluster.redriven(w)
	}
}

// disturb draws ids past the sequence, or those that it never gives out, or sets it back.
func (w *world) disturb() {
	if rapid.Bool().Draw(w.T, "set back") {
		w.db.lastValue = max(0, w.db.lastValue-int64(1+below(10).Draw(w.T, "by")))
		w.Logf("sequence set back to %d", w.db.lastValue)
		return
	}
	tx := w.db.begin(tableKey(1 + below(worldAggregates).Draw(w.T, "aggregate")))
	id := w.db.lastValue + int64(2+below(20).Draw(w.T, "ahead"))
	switch below(4).Draw(w.T, "far away") {
	case 0, 1:
		id = int64(-below(6).Draw(w.T, "below"))
	case 2:
		id = math.MaxInt64 - int64(below(3).Draw(w.T, "from the last"))
	}
	if !w.db.taken(id) {
		w.Logf("foreign id %d", id)
		w.db.insert(tx, id, 1)
	}
	w.db.commit(tx)
}
