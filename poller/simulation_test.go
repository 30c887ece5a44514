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
	"github.com/outbox/outbox/internal/group/checkpoint"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/poller/internal/partition"
	"github.com/outbox/outbox/poller/internal/queue"
	"github.com/outbox/outbox/poller/internal/readplan"
)

// simulation runs the real fetch loop against an in-memory database, on one goroutine. It plays all
// other parts itself: publishers, handlers, operators, and the settler that writes outcomes. rapid
// chooses how their steps interleave, and the simulation checks that no event is lost, repeated or
// reordered.
type simulation struct {
	*rapid.T
	db   *modelDB
	loop *testLoop

	// These are the stages that an event passes after it leaves the loop's queues.
	running     []*queue.Row       // a handler is working on them
	handled     []queue.Outcome    // not yet written
	unconfirmed []queue.Outcome    // written, but the response was lost, so they are written again
	committed   []queue.Settlement // written, but not yet reported to the loop

	lastOutcome map[deliveryKey]dispatch.Kind
	finished    map[deliveryKey]bool        // delivered or made a dead letter at least once
	rejected    map[int64]bool              // outcome rejected, so order is not guaranteed
	followers   map[*queue.Row][]*queue.Row // later events of the aggregate in the same batch

	erased       map[int64]int64 // event id to erasure number; nil disables erasures
	redrivesSeen int             // db.redrives at the last fetch
	erasuresRead int64           // db.erasures when the loop last read the subscribers' states

	// These fields enable disturbances, or record those that weaken the guarantees.
	takeovers     bool          // other workers may take over
	foreignIDs    bool          // ids may bypass the sequence, so order is not checked
	silentRedrive bool          // a dead letter was retried without the loop noticing
	overlap       bool          // two workers ran handlers at once, so duplicates are allowed
	former        []*simulation // workers that have lost the lock, but still run handlers
	quiet         bool          // no random actions or errors occur during statements

	partitions partition.Set // the partitions that this worker's statements cover
	cluster    *cluster      // nil if there is only one worker
}

// view returns the database, restricted to this worker's partitions.
func (s *simulation) view() *modelDB {
	s.db.SetPartitions(s.partitions)
	return s.db
}

func (s *simulation) SetPartitions(mine partition.Set) { s.partitions = mine }

// deliveryKey identifies one event for one subscriber.
type deliveryKey struct {
	subscriber string
	id         int64
}

// historySteps is the number of random steps in one simulation.
var historySteps = 150

const simAggregates = 3

// simAudience returns a [Config.Audience] for the simulation's event types.
func simAudience(subscribers int) func(string) []int {
	all := []int{0, 1, 2}[:subscribers]
	return func(eventType string) []int {
		switch eventType {
		case "ForFirst":
			return all[:1]
		case "ForSecond":
			return all[1:min(2, subscribers)]
		case "ForNobody":
			return nil
		default:
			return all
		}
	}
}

func newSimulation(t *rapid.T, ordering Ordering, subscribers int) *simulation {
	s := &simulation{
		T:           t,
		db:          &modelDB{blockOnFailure: ordering == PerAggregate, notifiesRetries: rapid.Bool().Draw(t, "notifies retries")},
		lastOutcome: map[deliveryKey]dispatch.Kind{},
		finished:    map[deliveryKey]bool{},
		rejected:    map[int64]bool{},
		followers:   map[*queue.Row][]*queue.Row{},
	}
	s.startWorker(randomConfig(t, ordering, subscribers))
	if uniform(4).Draw(t, "has a past") == 3 {
		s.seedPast()
	}
	return s
}

// seedPast creates initial events, some of which were published before the subscribers existed.
// One subscriber may begin with a backfill.
func (s *simulation) seedPast() {
	s.db.backfilling = pick(s, append(s.names(), ""))
	for range 6 {
		tx := s.db.begin(aggregateKey(1 + uniform(2).Draw(s.T, "aggregate")))
		s.publish(tx)
		r := tx.rows[0]
		s.db.commit(tx)
		r.predatesGroup = uniform(4).Draw(s.T, "earlier") > 0
		r.published = r.predatesGroup
		for _, name := range s.names() {
			if r.predatesGroup {
				s.lastOutcome[deliveryKey{name, r.id}] = dispatch.Delivered
				s.finished[deliveryKey{name, r.id}] = true
			}
		}
	}
}

func (s *simulation) names() []string { return s.db.program.Names() }

func (s *simulation) register(p *roster.Program) { s.db.register(p) }

func randomConfig(t *rapid.T, ordering Ordering, subscribers int) Config {
	cfg := Config{
		Ordering:      ordering,
		BatchSize:     rapid.IntRange(1, 3).Draw(t, "batch size"),
		MaxBatchBytes: rapid.SampledFrom([]int{1, 5, 1000}).Draw(t, "batch bytes"),
		Concurrency:   rapid.IntRange(1, 4).Draw(t, "concurrency"),
		laneCap:       rapid.IntRange(1, 3).Draw(t, "lane cap"),
		// The simulation triggers polls itself.
		PollInterval:         time.Hour,
		DegradedPollInterval: time.Hour,
	}
	cfg.MaxBatchSize = cfg.BatchSize + rapid.IntRange(0, 4).Draw(t, "batch growth")
	cfg.Subscribers = []string{"first", "second", "third"}[:subscribers]
	cfg.Types = [][]string{{"Happened", "ForFirst"}, {"Happened", "ForSecond"}, {"Happened"}}[:subscribers]
	cfg.Group = rapid.SampledFrom([]string{"", "group"}).Draw(t, "group")
	cfg.Audience = simAudience(subscribers)
	if rapid.Bool().Draw(t, "batches") {
		cfg.TakesBatches = func(int, string) bool { return true }
	}
	return cfg
}

// startWorker replaces the loop with that of a new worker, which holds all partitions.
func (s *simulation) startWorker(cfg Config) {
	s.partitions = partition.All
	s.loop = newTestLoop(s, s, cfg)
	s.loop.statesFresh = false
	s.captureOutcomes()
}

// captureOutcomes redirects the worker's outcomes from the settler to s.handled.
func (s *simulation) captureOutcomes() {
	s.loop.poller.settle = func(o queue.Outcome) {
		s.handled = append(s.handled, o)
		c := deliveryKey{s.names()[o.Row.Subscriber], o.Row.ID}
		if o.Result.Kind == dispatch.Retry && s.db.lossOf(o.Row) == 0 && s.lastOutcome[c] != dispatch.Delivered {
			s.lastOutcome[c] = dispatch.Retry // This can happen without a handler call.
		}
	}
}

// takeOver lets a new worker take over while the current one's handlers are still running.
func (s *simulation) takeOver() {
	s.Log("another worker takes over")
	s.retireWorker()
	s.startWorker(*s.loop.cfg)
}

// retireWorker moves the running handlers and unreported outcomes to a new entry of s.former.
func (s *simulation) retireWorker() {
	s.loop.memory.Discard()
	s.overlap = true
	former := *s
	former.loop = new(*s.loop)
	former.former = nil
	former.captureOutcomes()
	s.former = append(s.former, &former)
	s.running = nil
	s.handled = nil
	s.committed = nil
	s.unconfirmed = nil
}

// stepFormerWorker lets a worker that has lost the lock finish a handler or write its outcomes.
func (s *simulation) stepFormerWorker() {
	if f := pick(s, s.former); f != nil {
		if r := pick(s, f.running); r != nil {
			f.finishHandler(r, []dispatch.Kind{dispatch.Delivered, dispatch.Retry, dispatch.Dead}[uniform(3).Draw(s.T, "outcome")])
		} else {
			f.writeOutcomes()
		}
	}
}

// step runs one random task of the loop or one external action, and then checks the invariants.
func (s *simulation) step() {
	switch uniform(12).Draw(s.T, "step") {
	case 0:
		s.forceTask(readplan.Preparing)
	case 1, 2, 3:
		s.forceTask(readplan.Fetching)
	case 4:
		s.forceTask(readplan.Reloading)
	case 5:
		s.forceTask(readplan.ScanningRetries)
	case 6:
		s.forceTask(readplan.Sweeping)
	case 7:
		switch n := uniform(8).Draw(s.T, "lose ownership"); {
		case n == 7 && s.foreignIDs && s.cluster == nil, n >= 4 && s.takeovers:
			s.takeOver()
		case n == 5 && uniform(4).Draw(s.T, "outage") == 3:
			s.quiet = true
			s.outage()
			s.quiet = false
		case n >= 6 && s.cluster != nil && s.cluster.crashes:
			s.cluster.loseSession(s)
		case n >= 6:
			s.Log("lose ownership")
			s.restartLoop()
			s.loop.memory.AwaitInFlight()
		}
	default:
		s.externalAction()
	}
	s.checkInvariants()
}

// forceTask runs task t for a random reader, regardless of the loop's timers.
func (s *simulation) forceTask(t readplan.Task) {
	loop := s.loop
	loop.readMailbox()
	if !loop.statesFresh || loop.sequenceReadPending && rapid.Bool().Draw(s.T, "idle tick") {
		if err := loop.readStates(context.Background()); err != nil {
			s.must(err)
			return
		}
	}
	loop.watchReceivers()
	r := pick(s, loop.readers)
	if t == readplan.Sweeping {
		r = cmp.Or(loop.sweeping, r)
		s.db.sweepOutside(r.Name)
	}
	r.lanes.HurryBlocked()
	rows, bytes := r.lanes.Capacity()
	switch {
	case r.hold != nil:
		a := agenda{now: time.Now().Add(never)}
		loop.planReader(&a, r, time.Now())
		if slices.Contains(a.ready[:], true) {
			s.Fatalf("%s has the tasks %v during a hold", r.Name, a.ready)
		}
		return
	case r.backfilling:
		t = readplan.Preparing
	case t == readplan.Preparing && !r.replayRequested,
		t == readplan.ScanningRetries && r.retries.Next.IsZero(),
		t == readplan.Reloading && !r.canReload(),
		t <= readplan.Fetching && (rows <= 0 || bytes <= 0):
		return
	case t == readplan.Fetching && uniform(4).Draw(s.T, "slow") == 3:
		// Treat all open transactions as long-running.
		xids, _ := s.db.Transactions(context.Background(), s.db.holders())
		r.cursor.Detach(xids)
	case t == readplan.Fetching && uniform(4).Draw(s.T, "postpone the sequence read") == 3:
		loop.pace.Frequent = true
		loop.sequenceReadAt = time.Now().Add(never)
		defer func() {
			loop.pace.Frequent = false
			loop.sequenceReadAt = time.Time{}
		}()
	}
	s.must(loop.runTask(context.Background(), t, r))
	s.Logf("task %d for %s, position %d, watermark %d", t, r.Name, r.cursor.Position(), r.cursor.SafeWatermark())
}

// sweepAll runs a complete sweep (the scan for missed events) for each reader. It also pretends
// that a minute has passed, so that the loop restarts its scan for retries.
func (s *simulation) sweepAll() {
	s.loop.readMailbox()
	s.loop.statesFresh = false
	for _, r := range s.loop.readers {
		if r.hold != nil {
			continue
		}
		s.db.sweepOutside(r.Name)
		r.caughtUp = s.db.caughtUp(r.Name)
		r.swept = checkpoint.BeforeAll
		for range len(s.db.records)/2 + 1 {
			s.must(s.loop.sweepSlice(context.Background(), r))
		}
		stored, _ := s.view().States(context.Background(), nil)
		state := stored.Subscribers[r.index]
		r.pollRetries(readplan.Stored{Any: state.Retrying || state.OnlyDead, Due: state.Due}, time.Now().Add(time.Minute))
		if !r.retries.Next.IsZero() {
			r.retries.Next = time.Now()
		}
	}
}

// stamp sets published_at on fully processed events. It also sets it on a random event, as a row
// reader could.
func (s *simulation) stamp() {
	if r := pick(s, s.db.records); r != nil {
		r.published = true
	}
	s.db.stamp()
}

// restartLoop mimics the poller after it has regained the lock, or after a rejected statement.
func (s *simulation) restartLoop() {
	s.loop.memory.Discard()
	s.loop.fetchLoop = s.loop.poller.newFetchLoop(s.loop.term)
}

var errRejected = errors.New("simulated rejection")

// must restarts the loop after a simulated rejection, and fails the test on any other error.
func (s *simulation) must(err error) {
	switch {
	case errors.Is(err, errRejected):
		s.restartLoop()
	case err != nil:
		s.Fatalf("the loop failed with %v, want no error but a simulated rejection", err)
	}
}

// externalAction performs one random action of a publisher, handler, operator or background writer.
func (s *simulation) externalAction() {
	switch uniform(20).Draw(s.T, "happens") {
	case 0:
		s.stepFormerWorker()
		if s.erased != nil && uniform(3).Draw(s.T, "erase") == 2 {
			s.erase()
		}
	case 1, 2:
		if key := aggregateKey(1 + uniform(simAggregates).Draw(s.T, "aggregate")); s.foreignIDs || !s.db.hasOpenWriter(key) {
			s.publish(s.db.begin(key))
		}
	case 3:
		if tx := pick(s, s.db.open); tx != nil {
			s.publish(tx)
		}
	case 4, 5:
		if tx := pick(s, s.db.open); tx != nil {
			s.Logf("%s commits", tx.name)
			s.db.commit(tx)
		}
	case 6:
		if tx := pick(s, s.db.open); tx != nil {
			s.Logf("%s rolls back", tx.name)
			s.db.rollback(tx)
		}
	case 7, 8:
		s.startHandler()
	case 9, 10:
		r := pick(s, s.running)
		if r != nil && r.State == queue.Pending && uniform(6).Draw(s.T, "splits") == 5 {
			s.split(r)
		} else if r != nil {
			s.finishHandler(r, []dispatch.Kind{dispatch.Delivered, dispatch.Delivered, dispatch.Retry, dispatch.Dead}[uniform(4).Draw(s.T, "outcome")])
		}
	case 11:
		s.writeOutcomes()
	case 12:
		s.reportSettled()
	case 13:
		s.db.now += int64(1 + uniform(10).Draw(s.T, "µs"))
	case 15:
		s.stamp()
		s.squeeze()
	case 19:
		name := pick(s, s.names())
		s.db.advanceCheckpoint(name)
		s.Logf("the checkpoint of %s is %v", name, s.db.checkpoint(name))
	case 16:
		s.redrive()
	case 17:
		if rapid.Bool().Draw(s.T, "hold") {
			s.toggleHold()
		} else {
			s.togglePause()
		}
	case 18:
		s.replay()
	case 14:
		if s.foreignIDs && rapid.Bool().Draw(s.T, "disturb") {
			s.disturbIDs()
		} else {
			s.redrive()
		}
	}
}

// squeeze changes a subscriber's window as package yield could, and lets the budget reclaim memory.
func (s *simulation) squeeze() {
	pick(s, s.loop.readers).lanes.SetWindow(uniform(3).Draw(s.T, "window"))
	s.loop.memory.Reclaim(s.loop.poller.now())
}

// uniform generates integers in [0, n) about evenly. rapid's own ranges prefer small numbers.
func uniform(n int) *rapid.Generator[int] {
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

// pick returns a random element of list, or the zero value if list is empty.
func pick[T any](s *simulation, list []T) (one T) {
	if len(list) == 0 {
		return one
	}
	return list[uniform(len(list)).Draw(s.T, "which")]
}

// publish adds an event of random size and type to tx.
func (s *simulation) publish(tx *transaction) {
	id := s.db.insertNext(tx, 1+uniform(4).Draw(s.T, "size"))
	if n := uniform(8).Draw(s.T, "type"); n > 4 {
		tx.rows[len(tx.rows)-1].eventType = []string{"ForSecond", "ForFirst", "ForNobody"}[n-5]
	}
	s.Logf("%s allocates id %d for aggregate %d, type %s", tx.name, id, tx.key.ID[15], tx.rows[len(tx.rows)-1].eventType)
}

// startHandler starts the next event, possibly in a batch, and reports whether there was one.
func (s *simulation) startHandler() bool {
	fits := func(r *queue.Row) bool {
		return r.State == queue.Pending && !r.Suspect && !r.Unwanted && rapid.Bool().Draw(s.T, "fits")
	}
	first := s.loop.memory.Next()
	if first == nil {
		return false
	}
	runs := []queue.Run{{first}}
	if fits(first) {
		runs = first.Queue().Gather(first, 6, fits)
	}
	for _, run := range runs {
		r := run[0]
		for _, other := range s.cluster.running(s) {
			if other.Aggregate == r.Aggregate && other.Subscriber == r.Subscriber {
				s.Fatalf("event %d was started while %d was running, want one call at a time for an aggregate", r.ID, other.ID)
			}
		}
		s.checkStart(r)
		s.followers[r] = run[1:]
		s.running = append(s.running, r)
	}
	return true
}

// checkStart fails the test if starting r would repeat a delivery or violate the aggregate's order.
func (s *simulation) checkStart(r *queue.Row) {
	name := s.names()[r.Subscriber]
	s.Logf("start %d of %d for %s", r.ID, r.Aggregate.ID[15], name)
	s.checkHold(r)
	if s.checkErased(r) {
		return
	}
	if !s.overlap {
		known := s.db.undelivered(name, s.db.record(r.ID))
		if known == nil || known.RetryCount != r.RetryCount {
			s.Fatalf("event %d was started with %d failures from a stale read, want it undelivered and as stored: %+v",
				r.ID, r.RetryCount, known)
		}
	}
	if slices.ContainsFunc(s.cluster.unsettled(s), func(o queue.Outcome) bool { return o.Row.ID == r.ID && o.Row.Subscriber == r.Subscriber }) {
		s.Fatalf("event %d was started again for %s, want it to wait until its outcome is settled", r.ID, name)
	}
	if s.foreignIDs || r.Unwanted {
		return
	}
	if !s.overlap && !s.rejected[r.ID] && s.lastOutcome[deliveryKey{name, r.ID}] == dispatch.Delivered {
		s.Fatalf("%s gets event %d again, want it once: no outcome was lost: %s", name, r.ID, s.describe())
	}
	for _, earlier := range s.db.records {
		if earlier.key != r.Aggregate || earlier.id >= r.ID || !s.db.wants(name, earlier) || s.rejected[earlier.id] {
			continue
		}
		if s.overlap && s.finished[deliveryKey{name, earlier.id}] { // Duplicates are unordered.
			continue
		}
		outcome, ended := s.lastOutcome[deliveryKey{name, earlier.id}]
		unordered := !s.db.blockOnFailure && (ended || r.Owed || s.db.marked(earlier, name))
		if !unordered && (!ended || outcome == dispatch.Retry) {
			s.Fatalf("event %d was started for %s, want %d of its aggregate (%s) to finish first: %s",
				r.ID, name, earlier.id, outcome, s.describe())
		}
	}
}

// split ends r's run as the failure of a shared transaction does.
func (s *simulation) split(r *queue.Row) {
	s.Logf("the run of %d returns to its lane", r.ID)
	s.running = slices.DeleteFunc(s.running, func(other *queue.Row) bool { return other == r })
	r.Queue().Split([]queue.Run{append(queue.Run{r}, s.followers[r]...)}, nil)
	delete(s.followers, r)
}

// finishHandler ends r's handler with the given outcome. In a batch, a failure hits a random event,
// and the events before it succeed.
func (s *simulation) finishHandler(r *queue.Row, kind dispatch.Kind) {
	s.running = slices.DeleteFunc(s.running, func(other *queue.Row) bool { return other == r })
	run := append([]*queue.Row{r}, s.followers[r]...)
	delete(s.followers, r)
	outcomes := make([]dispatch.Outcome, len(run))
	last := len(run) - 1
	if kind != dispatch.Delivered {
		last = uniform(len(run)).Draw(s.T, "fails")
	}
	for i, r := range run[:last+1] {
		if i > 0 && s.db.lossOf(r) == 0 {
			s.checkStart(r)
		}
		result := &outcomes[i]
		result.Kind = kind
		switch {
		case r.Unwanted && r.Owed: // as package deliver does
			result.Kind = dispatch.Dead
		case r.Unwanted || i < last:
			result.Kind = dispatch.Delivered
		case kind == dispatch.Retry:
			result.Delay = time.Duration(uniform(6).Draw(s.T, "delay")) * time.Microsecond
			result.Unavailable = uniform(2).Draw(s.T, "unavailable") == 1
			result.Free = uniform(4).Draw(s.T, "free") == 3
			result.Surely = result.Unavailable && result.Free
			switch n := uniform(4).Draw(s.T, "scope"); {
			case n == 3:
				result.Scope = dispatch.ScopeDestination
			case n == 2 && !result.Unavailable:
				result.Scope = dispatch.ScopeRate
				result.Free = true
			case n == 2:
				result.Overloaded = true
				result.Free = true
				result.Surely = false
			case n == 1:
				result.OfBatch = true
			}
		}
		c := deliveryKey{s.names()[r.Subscriber], r.ID}
		s.Logf("end %d for %s: %s", r.ID, c.subscriber, result.Kind)
		s.finished[c] = s.finished[c] || result.Kind != dispatch.Retry
		if s.db.lossOf(r) == 0 && (!s.overlap || s.lastOutcome[c] != dispatch.Delivered) {
			s.lastOutcome[c] = result.Kind
		}
	}
	queue.Run(run).End(outcomes, nil)
}

// outage fails enough deliveries in a row that the circuit breaker can open.
func (s *simulation) outage() {
	scope := pick(s, []dispatch.Scope{dispatch.ScopeDestination, dispatch.ScopeReceiver})
	for range 16 {
		for _, t := range []readplan.Task{readplan.Fetching, readplan.ScanningRetries, readplan.Reloading} {
			s.forceTask(t)
		}
		for n := 0; n < 3 && s.startHandler(); n++ {
			r := s.running[len(s.running)-1]
			if r.Unwanted {
				s.finishHandler(r, dispatch.Delivered)
				continue
			}
			run := append([]*queue.Row{r}, s.followers[r]...)
			delete(s.followers, r)
			s.running = s.running[:len(s.running)-1]
			s.Logf("%d meets an outage", r.ID)
			queue.Run(run).End([]dispatch.Outcome{{Kind: dispatch.Retry, Unavailable: true, Scope: scope, Delay: time.Duration(n) * 9 * time.Microsecond}}, nil)
		}
		s.writeOutcomes()
		s.reportSettled()
		s.db.now += 4
		s.checkInvariants()
	}
}

// writeOutcomes commits all pending outcomes. Occasionally the database rejects one, which then
// becomes a retry, or the response is lost.
func (s *simulation) writeOutcomes() {
	batch := append(s.unconfirmed, s.handled...)
	slices.SortStableFunc(batch, func(a, b queue.Outcome) int { return cmp.Compare(a.Row.ID, b.Row.ID) })
	s.unconfirmed = nil
	s.handled = nil
	for i := range batch {
		if uniform(10).Draw(s.T, "refused") == 9 {
			batch[i].Result = &dispatch.Outcome{Kind: dispatch.Retry}
			s.rejected[batch[i].Row.ID] = true
			s.Logf("%d is refused", batch[i].Row.ID)
		}
	}
	written := s.db.settle(batch)
	if uniform(10).Draw(s.T, "answer lost") == 9 {
		s.unconfirmed = batch
		s.Logf("%d written, answer lost", len(batch))
		return
	}
	s.Logf("%d written", len(batch))
	s.committed = append(s.committed, written...)
}

// reportSettled passes the committed outcomes to the loop's mailbox.
func (s *simulation) reportSettled() {
	s.loop.poller.onSettled(s.committed)
	s.committed = nil
}

// unsettled returns the outcomes that the loop does not yet know to be committed.
func (s *simulation) unsettled() (list []queue.Outcome) {
	list = slices.Concat(s.handled, s.unconfirmed)
	for _, settled := range slices.Concat(append(s.loop.mailbox.pending.settled, s.committed)...) {
		list = append(list, settled.Outcome)
	}
	return list
}

// redrive simulates an operator who retries a dead letter.
func (s *simulation) redrive() {
	for _, d := range s.db.owed {
		if !d.live() && d.subscriber != "" {
			s.Logf("redrive %d for %s", d.id, d.subscriber)
			d.retryAt = s.db.now
			s.db.redrives++
			if rapid.Bool().Draw(s.T, "tell") {
				s.cluster.redriven(s)
			}
			// If the loop has not yet learned that the event became a dead letter, it treats the
			// event as still in flight and ignores the retry.
			s.silentRedrive = s.silentRedrive || !s.loop.mailbox.pending.redriven ||
				slices.ContainsFunc(s.cluster.unsettledAnywhere(s), func(o queue.Outcome) bool { return o.Row.ID == d.id })
			return
		}
	}
}

// togglePause simulates an operator who pauses or resumes a subscriber.
func (s *simulation) togglePause() {
	name := pick(s, s.names())
	if i := slices.Index(s.db.pausedNames, name); i >= 0 {
		s.Logf("resume %s", name)
		s.db.pausedNames = slices.Delete(s.db.pausedNames, i, i+1)
	} else {
		s.Logf("pause %s", name)
		s.db.pausedNames = append(s.db.pausedNames, name)
	}
	s.cluster.redriven(s)
}

// toggleHold simulates a command that begins or ends its hold of a subscriber.
func (s *simulation) toggleHold() {
	name := pick(s, s.names())
	if s.db.holds[name] != nil {
		s.Logf("release %s", name)
		delete(s.db.holds, name)
	} else {
		s.Logf("hold %s", name)
		s.db.holds = map[string]*holdReport{name: {}}
	}
	s.cluster.redriven(s)
}

// checkHold fails if a call begins that the worker has not reported to the command that holds it.
func (s *simulation) checkHold(e *queue.Row) {
	name := s.names()[e.Subscriber]
	hold := s.db.holds[name]
	if hold != nil && !s.overlap && hold.partitions.Has(partition.Of(e.Aggregate.ID)) && !slices.Contains(hold.running, e.ID) {
		s.Fatalf("event %d starts for %s during a hold", e.ID, name)
	}
}

// replay simulates an operator who replays an aggregate to a subscriber, from a random event
// onward.
func (s *simulation) replay() {
	name := pick(s, s.names())
	from := pick(s, s.db.records)
	if from == nil || !s.db.marked(from, name) {
		return
	}
	if d := s.db.ensureOwed(from, name); d.live() {
		s.Logf("replay from %d of %d to %s", from.id, from.key.ID[15], name)
		d.onward = true
		s.cluster.redriven(s)
	}
}

// disturbIDs sets the sequence back, or inserts an event with an explicit id. That id is ahead of
// the sequence, not positive, or near the maximum.
func (s *simulation) disturbIDs() {
	if rapid.Bool().Draw(s.T, "set back") {
		s.db.lastValue = max(0, s.db.lastValue-int64(1+uniform(10).Draw(s.T, "by")))
		s.Logf("sequence set back to %d", s.db.lastValue)
		return
	}
	tx := s.db.begin(aggregateKey(1 + uniform(simAggregates).Draw(s.T, "aggregate")))
	id := s.db.lastValue + int64(2+uniform(20).Draw(s.T, "ahead"))
	switch uniform(4).Draw(s.T, "far away") {
	case 0, 1:
		id = int64(-uniform(6).Draw(s.T, "below"))
	case 2:
		id = math.MaxInt64 - int64(uniform(3).Draw(s.T, "from the last"))
	}
	if !s.db.taken(id) {
		s.Logf("foreign id %d", id)
		s.db.insert(tx, id, 1)
	}
	s.db.commit(tx)
}
