package settle

import (
	"encoding/hex"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Rules determines how outcomes are translated into writes.
type Rules struct {
	// Subscribers holds the subscribers' names as stored in the database, by subscriber index.
	Subscribers []string
	// wantedElsewhere holds the event types that other services subscribe to.
	wantedElsewhere map[string]bool
	// Lost holds the events whose outcomes are not written.
	Lost map[*queue.Row]Loss
}

// Writes is a batch of outcomes, converted to the array parameters of a query. It does no I/O.
type Writes struct {
	Settle eventsdb.SettleParams
	// The caller stores the query's result here before it calls [Writes.Settlements].
	Owed []eventsdb.SettleRow

	rules Rules
	batch []queue.Outcome
}

// Sentinel arguments of the SQL function events.outbox_settle.
const (
	delayOfDead    = -1 // as a delay: the event is a dead letter
	DelayOfSuccess = -2 // as a delay: the event was delivered
	notOwed        = -1 // as the old retry count: the event had no owed row
)

// maxDelay caps a retry delay before SQL sees it, so that now() + delay cannot overflow.
const maxDelay = 10 * 365 * 24 * time.Hour

// PlanWrites converts a batch, which must be in id order, into query parameters.
func PlanWrites(batch []queue.Outcome, rules Rules) *Writes {
	w := &Writes{rules: rules, batch: batch}
	var lastOrphan *queue.Row
	for _, o := range batch {
		r := o.Row
		if rules.Lost[r] != 0 {
			continue
		}
		success := o.Result.Kind == dispatch.Delivered

		// An event without any subscriber becomes a dead letter. Several outcomes can report the
		// event as skipped, but it must be written only once.
		isOrphan := r.Unclaimed && success && !rules.wantedElsewhere[r.EventType]
		if isOrphan && (lastOrphan == nil || lastOrphan.ID != r.ID) {
			lastOrphan = r
			w.appendOwedRow(r.ID, "", notOwed, schema.DeadRetryCount, delayOfDead, NoSubscriber(r.EventType))
		}

		if r.Owed || r.MayBeStopped || o.Result.Receipt || !success {
			w.addOwed(o)
		}
	}
	w.addBits()
	return w
}

// addOwed adds the change to the subscriber's row in events.outbox_owed.
func (w *Writes) addOwed(o queue.Outcome) {
	name := w.rules.Subscribers[o.Row.Subscriber]
	old := int32(notOwed)
	if o.Row.Owed {
		old = o.Row.RetryCount
	}
	switch o.Result.Kind {
	case dispatch.Delivered:
		w.appendOwedRow(o.Row.ID, name, old, 0, DelayOfSuccess, "")
		if needsReceipt(o) {
			w.Settle.ReceiptIds = append(w.Settle.ReceiptIds, o.Row.ID)
			w.Settle.ReceiptSubscribers = append(w.Settle.ReceiptSubscribers, name)
		}
	case dispatch.Retry:
		w.appendOwedRow(o.Row.ID, name, old, newRetryCount(o), retryDelay(o).Microseconds(), o.Result.Error)
	default:
		w.appendOwedRow(o.Row.ID, name, old, max(newRetryCount(o), schema.DeadRetryCount), delayOfDead, o.Result.Error)
	}
}

func (w *Writes) appendOwedRow(id int64, subscriber string, oldCount, newCount int32, delayUS int64, reason string) {
	p := &w.Settle
	p.OwedIds = append(p.OwedIds, id)
	p.Subscribers = append(p.Subscribers, subscriber)
	p.OldCounts = append(p.OldCounts, oldCount)
	p.NewCounts = append(p.NewCounts, newCount)
	p.DelaysUs = append(p.DelaysUs, delayUS)
	p.Errors = append(p.Errors, reason)
}

// addBits adds one bitmap per subscriber and block, with a bit set for each outcome.
func (w *Writes) addBits() {
	type bitmap [idrange.BlockSize / 8]byte
	p := &w.Settle
	bits := make([]bitmap, len(w.rules.Subscribers))
	for i, o := range w.batch {
		block := o.Row.ID >> idrange.BlockBits
		position := o.Row.ID & (idrange.BlockSize - 1)
		if w.rules.Lost[o.Row] == 0 {
			bit := byte(0x80) >> (position % 8)
			bits[o.Row.Subscriber][position/8] |= bit
			for s := range o.Row.AlsoSkippedBy.All() {
				bits[s][position/8] |= bit
			}
		}
		if i+1 < len(w.batch) && w.batch[i+1].Row.ID>>idrange.BlockBits == block {
			continue
		}

		// This was the block's last outcome, so flush its bitmaps.
		for s, name := range w.rules.Subscribers {
			if bits[s] != (bitmap{}) {
				p.MarkSubscribers = append(p.MarkSubscribers, name)
				p.MarkBlocks = append(p.MarkBlocks, block)
				p.MarkBits = append(p.MarkBits, hex.EncodeToString(bits[s][:]))
			}
		}
		clear(bits)
	}
}

// newRetryCount returns a row's retry_count after a failure. It saturates at the maximum of int32.
func newRetryCount(o queue.Outcome) int32 {
	if o.Result.Free || o.Row.RetryCount == math.MaxInt32 {
		return o.Row.RetryCount
	}
	return o.Row.RetryCount + 1
}

func retryDelay(o queue.Outcome) time.Duration {
	return min(max(o.Result.Delay, 0), maxDelay)
}

// countFailures returns the number of retries and of dead letters among the writes.
func (w *Writes) countFailures() (retried, dead int) {
	for _, us := range w.Settle.DelaysUs {
		switch {
		case us >= 0:
			retried++
		case us == delayOfDead:
			dead++
		}
	}
	return retried, dead
}

// Settlements returns one settlement for each outcome of the committed batch. began is the time at
// which the transaction started.
func (w *Writes) Settlements(began time.Time) []queue.Settlement {
	type key struct {
		id         int64
		subscriber string
	}
	// A failure was applied only if the query has returned a row for it.
	dueAt := make(map[key]pgtype.Timestamptz, len(w.Owed))
	for _, r := range w.Owed {
		dueAt[key{r.ID, r.Subscriber}] = r.DueAt
	}

	list := make([]queue.Settlement, len(w.batch))
	for i, o := range w.batch {
		s := queue.Settlement{Outcome: o, Applied: true, Reissued: w.rules.Lost[o.Row] == Reissued}
		switch loss := w.rules.Lost[o.Row]; {
		case loss == Uncommitted || loss == Behind || loss == Stale:
			s = queue.Settlement{Outcome: o, Undone: true}
		case o.Result.Kind == dispatch.Retry:
			s.RetryAt = dueAt[key{o.Row.ID, w.rules.Subscribers[o.Row.Subscriber]}]
			s.DueAt = began.Add(retryDelay(o))
			s.Applied = s.RetryAt.Valid
		case o.Result.Kind == dispatch.Dead:
			s.Applied = dueAt[key{o.Row.ID, w.rules.Subscribers[o.Row.Subscriber]}].Valid
			s.Dead = s.Applied
		case o.Row.Unclaimed:
			s.Orphaned = dueAt[key{id: o.Row.ID}].Valid
			delete(dueAt, key{id: o.Row.ID}) // report the event for only one subscriber
		}
		list[i] = s
	}
	return list
}
