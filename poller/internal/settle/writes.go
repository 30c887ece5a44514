package settle

import (
	"encoding/hex"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/poller/internal/queue"
)

// Rules says how outcomes are written.
type Rules struct {
	Subscribers []string            // their stored names
	Columns     bool                // to events.outbox, for a lone subscriber; else as bits
	elsewhere   map[string]bool     // event types that other programs want
	Lost        map[*queue.Row]Loss // nothing is written about these
}

// Writes is a batch of outcomes, as the arrays that the queries take. It is pure.
type Writes struct {
	Published []int64
	Retries   eventsdb.MarkRetryBatchParams
	Dead      eventsdb.MarkDeadBatchParams
	Settle    eventsdb.SettleParams

	// The database's answers.
	Retried []eventsdb.MarkRetryBatchRow
	Owed    []eventsdb.SettleRow

	rules Rules
	batch []queue.Outcome
}

// Values of events.outbox_settle that are no delays and no counts.
const (
	delayOfDead    = -1
	DelayOfSuccess = -2
	notOwed        = -1
)

const (
	// deadCount is the least retry_count of a dead letter, by which the specification finds it.
	deadCount = 10
	// maxDelay caps a retry delay before SQL sees it, so that now() + delay cannot overflow.
	maxDelay = 10 * 365 * 24 * time.Hour
	// blockBits is how many low bits of an id are its place in a row of events.outbox_mark.
	blockBits = 10
	blockMask = 1<<blockBits - 1
)

// SortOut plans the writes of a batch, which is in id order.
func SortOut(batch []queue.Outcome, how Rules) *Writes {
	w := &Writes{rules: how, batch: batch}
	var unclaimed *queue.Row // the last one: all subscribers pass such an event
	for _, o := range batch {
		r := o.Row
		if how.Lost[r] != 0 {
			continue
		}
		success := o.Result.Kind == dispatch.Delivered
		if r.Unclaimed && success && !how.elsewhere[r.EventType] && (unclaimed == nil || unclaimed.ID != r.ID) {
			unclaimed = r
			w.owe(r.ID, "", notOwed, deadCount, delayOfDead, noSubscriber(r.EventType))
		}
		if r.Owed || o.Result.Receipt || !success && !how.Columns {
			w.toOwed(o)
		}
		if how.Columns && !r.Marked {
			w.toColumns(o)
		}
	}
	if !how.Columns {
		w.toBits()
	}
	return w
}

func (w *Writes) toColumns(o queue.Outcome) {
	switch r := o.Row; {
	case o.Result.Kind == dispatch.Delivered || r.Owed:
		w.Published = append(w.Published, r.ID)
	case o.Result.Kind == dispatch.Retry:
		w.Retries.Ids = append(w.Retries.Ids, r.ID)
		w.Retries.RetryCounts = append(w.Retries.RetryCounts, r.RetryCount)
		w.Retries.NewCounts = append(w.Retries.NewCounts, failures(o))
		w.Retries.LastErrors = append(w.Retries.LastErrors, o.Result.Error)
		w.Retries.DelaysUs = append(w.Retries.DelaysUs, delay(o).Microseconds())
	default:
		w.Dead.Ids = append(w.Dead.Ids, r.ID)
		w.Dead.RetryCounts = append(w.Dead.RetryCounts, r.RetryCount)
		w.Dead.LastErrors = append(w.Dead.LastErrors, o.Result.Error)
	}
}

func (w *Writes) toOwed(o queue.Outcome) {
	name := w.rules.Subscribers[o.Row.Subscriber]
	old := int32(notOwed)
	if o.Row.Owed {
		old = o.Row.RetryCount
	}
	switch o.Result.Kind {
	case dispatch.Delivered:
		w.owe(o.Row.ID, name, old, 0, DelayOfSuccess, "")
	case dispatch.Retry:
		w.owe(o.Row.ID, name, old, failures(o), delay(o).Microseconds(), o.Result.Error)
	default:
		w.owe(o.Row.ID, name, old, max(failures(o), deadCount), delayOfDead, o.Result.Error)
	}
}

func (w *Writes) owe(id int64, subscriber string, oldCount, newCount int32, delayUS int64, reason string) {
	p := &w.Settle
	p.OwedIds = append(p.OwedIds, id)
	p.Subscribers = append(p.Subscribers, subscriber)
	p.OldCounts = append(p.OldCounts, oldCount)
	p.NewCounts = append(p.NewCounts, newCount)
	p.DelaysUs = append(p.DelaysUs, delayUS)
	p.Errors = append(p.Errors, reason)
}

// toBits sets the bit of every outcome, block by block.
func (w *Writes) toBits() {
	type bitmap [1 << blockBits / 8]byte
	p := &w.Settle
	bits := make([]bitmap, len(w.rules.Subscribers))
	for i, o := range w.batch {
		block := o.Row.ID >> blockBits
		place := o.Row.ID & blockMask
		if w.rules.Lost[o.Row] == 0 {
			bits[o.Row.Subscriber][place/8] |= 0x80 >> (place % 8)
		}
		if i+1 < len(w.batch) && w.batch[i+1].Row.ID>>blockBits == block {
			continue
		}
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

// failures is the retry_count of a row after a failed attempt. At the end of its type it stays.
func failures(o queue.Outcome) int32 {
	if o.Result.Free || o.Row.RetryCount == math.MaxInt32 {
		return o.Row.RetryCount
	}
	return o.Row.RetryCount + 1
}

func delay(o queue.Outcome) time.Duration { return min(max(o.Result.Delay, 0), maxDelay) }

// count returns how many outcomes are retries, and how many dead letters.
func (w *Writes) count() (retried, dead int) {
	for _, us := range w.Settle.DelaysUs {
		switch {
		case us >= 0:
			retried++
		case us == delayOfDead:
			dead++
		}
	}
	return retried + len(w.Retries.Ids), dead + len(w.Dead.Ids)
}

// Settlements reports the batch as committed by a transaction that began then.
func (w *Writes) Settlements(began time.Time) []queue.Settlement {
	type key struct {
		id         int64
		subscriber string
	}
	at := make(map[key]pgtype.Timestamptz, len(w.Retried)+len(w.Owed))
	for _, r := range w.Retried {
		at[key{r.ID, w.rules.Subscribers[0]}] = r.NextRetryAt
	}
	for _, r := range w.Owed {
		at[key{r.ID, r.Subscriber}] = r.DueAt
	}
	list := make([]queue.Settlement, len(w.batch))
	for i, o := range w.batch {
		s := queue.Settlement{Outcome: o, Applied: true, Bit: !w.rules.Columns, Reissued: w.rules.Lost[o.Row] == Reissued}
		switch {
		case o.Result.Kind == dispatch.Retry:
			s.RetryAt = at[key{o.Row.ID, w.rules.Subscribers[o.Row.Subscriber]}]
			s.DueAt = began.Add(delay(o))
			s.Applied = s.RetryAt.Valid
		case o.Result.Kind == dispatch.Dead && (o.Row.Owed || s.Bit):
			s.Applied = at[key{o.Row.ID, w.rules.Subscribers[o.Row.Subscriber]}].Valid
		case o.Row.Unclaimed:
			s.Orphaned = at[key{id: o.Row.ID}].Valid
			delete(at, key{id: o.Row.ID})
		}
		list[i] = s
	}
	return list
}
