package queue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// Aggregate is the unit of ordering.
type Aggregate struct {
	Type string
	ID   uuid.UUID
}

// State is what a row's next_retry_at says, by the database's clock at the moment it was read.
type State int32

const (
	Pending State = iota // never failed
	Due                  // failed, and its time has come
	Waiting              // failed, and its time has not come
	Dead                 // a dead letter
	Further              // no event: a reload has looked at many marked ones, and goes on at this id
	Others               // of a partition that another worker has, or from before the subscriber's time
)

// Row is one event as it was read: not yet decoded, so that one bad row fails alone.
type Row struct {
	ID          int64
	Aggregate   Aggregate
	EventType   string
	Payload     json.RawMessage // nil where the row cannot be handled now, or did not fit the page
	OccurredAt  pgtype.Timestamptz
	RetryCount  int32
	State       State
	PublishedAt Moment   // [Never] unless a named group has read it
	BlockedFor  []string // subscribers for which an earlier event of the aggregate is in retry or owed
	MarkedFor   []string // of a late commit: subscribers that have its bit
	Origin      *Origin
	Unreadable  error // why the server cannot send the payload

	// The rest is about one subscriber: each has a row of its own.
	Subscriber int  // its index
	Blocked    bool // it is in blockedFor
	Owed       bool // state and retryCount are those of its row in events.outbox_owed
	Marked     bool // it has the bit, or published_at says so; only an owed event can be
	Unwanted   bool // it does not want the type
	Unclaimed  bool // nor does another subscriber of this worker
	Suspect    bool // it may have made a batch fail, and is handled alone
	Paced      bool // its call was not free to start, so the next one may need a timer: see [Lanes.StartAt]

	decoded *decoded // if several subscribers got the event from one fetch
	in      *Lanes   // that it was offered to
	lane    *lane    // that it was put into
	stale   bool     // it was read before an erasure
	costly  bool     // its outcome counts against [Limits.Unsettled]
	again   bool     // it became due while in flight, and is read once more
}

// Moment is a time of the database in few bytes: its distance from the end of time, in
// microseconds.
type Moment uint64

const (
	// Never is the moment of NULL and of infinity.
	Never Moment = 0
	// Always is the moment of -infinity.
	Always Moment = math.MaxUint64
)

// MomentOf converts a time.
func MomentOf(at pgtype.Timestamptz) Moment {
	switch {
	case !at.Valid || at.InfinityModifier == pgtype.Infinity:
		return Never
	case at.InfinityModifier == pgtype.NegativeInfinity:
		return Always
	}
	return math.MaxInt64 - Moment(at.Time.UnixMicro())
}

// Before reports whether m is earlier than other.
func (m Moment) Before(other Moment) bool { return m > other }

// Origin says where rows were read. Many share one.
type Origin struct {
	Server   time.Time       // when the server was started: a standby has another time
	Handling context.Context // of their handlers
}

// ForEach returns the rows for each of n subscribers. The first one gets the originals.
func ForEach(rows []*Row, n int) [][]*Row {
	lists := append(make([][]*Row, 0, n), rows)
	if n > 1 {
		once := make([]decoded, len(rows))
		for i, r := range rows {
			r.decoded = &once[i]
		}
	}
	for range n - 1 {
		copies := make([]Row, len(rows))
		list := make([]*Row, len(rows))
		for i, r := range rows {
			copies[i], list[i] = *r, &copies[i]
		}
		lists = append(lists, list)
	}
	return lists
}

// Queue returns the lanes that have the row.
func (r *Row) Queue() *Lanes { return r.in }

// skipped reports whether the row needs only its mark: no handler gets it, and nothing waits for
// it.
func (r *Row) skipped() bool { return r.Unwanted && r.State == Pending && !r.Owed }

// Event returns the result of decode, which runs once for all subscribers that share the row.
func (r *Row) Event(decode func(*Row) (*event.Event, error)) (*event.Event, error) {
	if r.decoded == nil {
		return decode(r)
	}
	r.decoded.once.Do(func() { r.decoded.event, r.decoded.err = decode(r) })
	return r.decoded.event, r.decoded.err
}

// size is what the row counts for in the bound on bytes in flight.
func (r *Row) size() int { return len(r.Payload) + RowOverhead }

// RowOverhead is about what a row without payload takes in memory, in bytes.
const RowOverhead = 300

// errNotATime explains a row whose occurred_at no handler could be given.
var errNotATime = errors.New("occurred_at is not a time between the years 0 and 9999")

// Decode makes the event that handlers see. An error means that no attempt can ever succeed.
// A payload that is not an envelope is delivered whole, with version 0.
func (r *Row) Decode(namespace uuid.UUID) (e *event.Event, isEnvelope bool, err error) {
	at := r.OccurredAt.Time.UTC()
	if !r.OccurredAt.Valid || r.OccurredAt.InfinityModifier != pgtype.Finite || at.Year() < 0 || at.Year() > 9999 {
		return nil, false, fmt.Errorf("event %d cannot be decoded: %w", r.ID, errNotATime)
	}
	if err := r.Unreadable; err != nil {
		return nil, false, fmt.Errorf("the payload of event %d cannot be fetched: %w", r.ID, err)
	}
	if !utf8.Valid(r.Payload) { // SQL_ASCII stores any bytes
		return nil, false, fmt.Errorf("the payload of event %d is not UTF-8", r.ID)
	}
	envelope, err := event.ParseEnvelope(r.Payload)
	isEnvelope = err == nil
	if !isEnvelope {
		envelope = event.Envelope{Data: r.Payload}
	}
	return &event.Event{
		ID:            r.ID,
		PublicID:      event.PublicID(namespace, r.ID, at),
		AggregateType: r.Aggregate.Type,
		AggregateID:   r.Aggregate.ID,
		Type:          r.EventType,
		OccurredAt:    at,
		Version:       envelope.Version,
		Data:          envelope.Data,
		Metadata:      envelope.Metadata,
		Attempt:       int(r.RetryCount) + 1,
	}, isEnvelope, nil
}

// decoded is an event that is decoded once for all its subscribers.
type decoded struct {
	once  sync.Once
	event *event.Event
	err   error
}

// Outcome is what is to be settled for a row.
type Outcome struct {
	Row    *Row
	Result *dispatch.Outcome
}

// HoldsLane reports whether the lane may be held until the outcome is committed: see [Lanes.End].
func (o Outcome) HoldsLane() bool {
	return o.Result.Kind != dispatch.Delivered || o.Row.State == Due || o.Row.Owed
}

// WritesRow reports whether the outcome changes an owed row, a receipt or the retry columns. That
// costs the server far more than a mark.
func (o Outcome) WritesRow() bool { return o.HoldsLane() || o.Result.Receipt }

// Delivered is the result of most.
var Delivered = &dispatch.Outcome{Kind: dispatch.Delivered}

// Settlement is an outcome that has been committed.
type Settlement struct {
	Outcome
	// Applied is false where the row was not as it was fetched: somebody else settled it.
	Applied bool
	// Reissued says that another event has the id now. Nothing was written.
	Reissued bool
	// RetryAt is the committed next_retry_at of a retry.
	RetryAt pgtype.Timestamptz
	// DueAt is about the same moment by this process's clock.
	DueAt time.Time
	// Bit says that the subscriber's bit is set now.
	Bit bool
	// Orphaned says that the event has become a dead letter, since nobody wants it.
	Orphaned bool
}
