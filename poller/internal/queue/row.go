package queue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// Aggregate identifies the entity that an event is about. Events are ordered per aggregate.
type Aggregate struct {
	Type string
	ID   uuid.UUID
}

// State is the delivery state of a row. It is derived from the owed row, by the database's clock
// at the time of the fetch.
type State int32

const (
	// Pending means that the event has never failed.
	Pending State = iota
	// Due means that the event has failed and its retry is due.
	Due
	// Waiting means that the event has failed and its retry is not due yet.
	Waiting
	// Continuation denotes a placeholder instead of an event. A reload has reached its limit of
	// already handled rows, and the next reload resumes at the placeholder's id.
	Continuation
	// Excluded means that the event is not handled here. Either another worker holds its partition,
	// or it was published before the subscription began.
	Excluded
)

// Row is an event as it was fetched. It is decoded only just before delivery, so that a malformed
// row does not fail its whole page.
type Row struct {
	ID        int64
	Aggregate Aggregate
	EventType string
	// Payload is nil if the event cannot be handled now, or exceeded the page's byte limit.
	Payload    json.RawMessage
	OccurredAt pgtype.Timestamptz
	RetryCount int32
	State      State
	// PublishedAt is [Never] in a row of a reload.
	PublishedAt Moment
	// BlockedFor lists the subscribers for which an earlier event of the aggregate awaits a retry
	// or a replay.
	BlockedFor []string
	// MarkedFor lists the subscribers whose bit is already set in events.outbox_mark. It is filled
	// only for late commits: events that became visible after events with higher ids.
	MarkedFor []string
	Origin    *Origin
	// Unreadable is the server's error if it could not send the payload.
	Unreadable error

	// The remaining fields are specific to one subscriber. Each subscriber that wants the event
	// gets a copy of the row.

	// Subscriber is the subscriber's index within the worker.
	Subscriber int
	// AlsoSkippedBy holds the other subscribers whose bits the row's outcome sets: see [Set.Skip].
	AlsoSkippedBy Subscribers
	// Blocked is true if BlockedFor contains the subscriber.
	Blocked bool
	// Owed is true if the subscriber has a row for the event in events.outbox_owed. State and
	// RetryCount then come from that row.
	Owed bool
	// Marked is true if the subscriber's bit or published_at is already set. It implies Owed.
	Marked bool
	// Unwanted is true if the subscriber does not subscribe to the event type.
	Unwanted bool
	// Unclaimed is true if none of this worker's subscribers subscribes to the event type.
	Unclaimed bool
	// Suspect is true if the event may have caused a batch to fail. It is then delivered alone.
	Suspect bool
	// Paced is true if flow control was limiting calls when this event started. The next call may
	// then need a timer: see [Lanes.StartAt].
	Paced bool
	// MadeRoom is true if the event's start has let a fetch fit into the [Budget] again.
	MadeRoom bool
	// MayBeStopped is true if an operator may have stopped the delivery during its call.
	MayBeStopped bool

	decoded *decoded // cache shared by all copies of the row; nil if there are no copies
	lanes   *Lanes   // the subscriber's lanes, once they have accepted the row
	lane    *lane    // nil if the row was skipped or dropped
	// stale is true if the row was fetched before an erasure or a hold: see [Lanes.Outdate].
	stale bool
	// settling is true once the row has an outcome.
	settling bool
	// countsAsUnsettled is true if the row's outcome counts against [Limits.Unsettled].
	countsAsUnsettled bool
	// awaited is true if the lane defers its new events until this row is settled.
	awaited bool
	// carriedOver is true if the event was fetched on an earlier session: see [Lanes.AwaitInFlight].
	carriedOver bool
	// reloadAfterSettle is true if the event became due again while it was in flight.
	reloadAfterSettle bool
}

// Moment is a compact database timestamp. It counts microseconds backwards from the largest
// possible time, so that the zero value means "never".
type Moment uint64

const (
	// Never represents NULL and infinity.
	Never Moment = 0
	// Always represents -infinity.
	Always Moment = math.MaxUint64
)

// MomentOf converts a PostgreSQL timestamp to a Moment.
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

// Origin describes the server from which rows were fetched. Many rows share one Origin.
type Origin struct {
	// ServerStart is the server's start time. It distinguishes a promoted standby from the old
	// primary.
	ServerStart time.Time
	// Registration is the fencing token that the group's subscribers had: see events.outbox_fence.
	Registration int64
	// Namespace is the UUID from which the rows' public ids are derived.
	Namespace uuid.UUID
	// TableOID is the OID of events.outbox_meta, which changes when the schema is restored.
	TableOID int64
	// HandlerContext is the context for the handlers of these rows.
	HandlerContext context.Context
}

// ShareDecoding makes the later copies of the row share one decoded event.
func (r *Row) ShareDecoding() { r.decoded = &decoded{} }

// Queue returns the lanes that accepted the row.
func (r *Row) Queue() *Lanes { return r.lanes }

// Event returns the result of decode, which runs once for all subscribers that share the row.
func (r *Row) Event(decode func(*Row) (*event.Event, error)) (*event.Event, error) {
	if r.decoded == nil {
		return decode(r)
	}
	r.decoded.once.Do(func() { r.decoded.event, r.decoded.err = decode(r) })
	return r.decoded.event, r.decoded.err
}

// Replayed reports whether an operator has replayed or resent the event, and it has not failed
// since.
func (r *Row) Replayed() bool { return r.Owed && r.State == Pending }

// redelivered reports whether the row is a replay or a retry.
func (r *Row) redelivered() bool { return r.Owed || r.State == Due }

// size returns the number of bytes that the row counts against [Limits.Bytes].
func (r *Row) size() int { return len(r.Payload) + RowOverhead }

// RowOverhead is the approximate size in bytes of a row without its payload, but with a lane and
// their entries in the maps.
const RowOverhead = 600

// errInvalidTime is returned for an occurred_at that cannot be represented in JSON.
var errInvalidTime = errors.New("occurred_at is not a time between the years 0 and 9999")

// Decode builds the event that handlers receive. Its errors are permanent, so a retry cannot help.
// A payload that is not an envelope is delivered whole, with version 0.
func (r *Row) Decode(namespace uuid.UUID) (e *event.Event, isEnvelope bool, err error) {
	at := r.OccurredAt.Time.UTC()
	isFinite := r.OccurredAt.Valid && r.OccurredAt.InfinityModifier == pgtype.Finite
	if !isFinite || at.Year() < 0 || at.Year() > 9999 {
		return nil, false, fmt.Errorf("event %d cannot be decoded: %w", r.ID, errInvalidTime)
	}
	if err := r.Unreadable; err != nil {
		return nil, false, fmt.Errorf("the payload of event %d cannot be fetched: %w", r.ID, err)
	}
	if !utf8.Valid(r.Payload) { // a SQL_ASCII database accepts arbitrary bytes
		return nil, false, fmt.Errorf("the payload of event %d is not UTF-8", r.ID)
	}
	envelope, err := event.ParseEnvelope(r.Payload)
	isEnvelope = err == nil
	if !isEnvelope {
		envelope = event.Envelope{Data: r.Payload}
	}
	return r.WithEnvelope(namespace, envelope), isEnvelope, nil
}

// WithEnvelope builds an event from the row's other columns and envelope.
func (r *Row) WithEnvelope(namespace uuid.UUID, envelope event.Envelope) *event.Event {
	at := r.OccurredAt.Time.UTC()
	return &event.Event{
		ID:            r.ID,
		PublicID:      event.PublicID(namespace, envelope.Metadata.Renumbered.FirstID(r.ID), at),
		AggregateType: r.Aggregate.Type,
		AggregateID:   r.Aggregate.ID,
		Type:          r.EventType,
		OccurredAt:    at,
		Version:       envelope.Version,
		Data:          envelope.Data,
		Metadata:      envelope.Metadata,
		Attempt:       int(r.RetryCount) + 1,
	}
}

// decoded caches the result of decoding an event, for all of its subscribers.
type decoded struct {
	once  sync.Once
	event *event.Event
	err   error
	// holders is the number of rows that charge the payload to the [Budget].
	holders atomic.Int32
}

// Outcome pairs a row with the result that the settler must write for it.
type Outcome struct {
	Row    *Row
	Result *dispatch.Outcome
}

// HoldsLane reports whether the aggregate's later events may have to wait until this outcome is
// committed. See the state "held" at [Lanes].
func (o Outcome) HoldsLane() bool {
	return o.Result.Kind != dispatch.Delivered || o.Row.State == Due || o.Row.Owed
}

// WritesRow reports whether the outcome changes a row of events.outbox_owed, or a transactional
// handler's receipt. That costs the server far more than marking a plain success.
func (o Outcome) WritesRow() bool { return o.HoldsLane() || o.Result.Receipt }

// Delivered is the result of a plain success. It is shared to avoid an allocation per event, and
// must not be modified.
var Delivered = &dispatch.Outcome{Kind: dispatch.Delivered}

// Settlement is an outcome that has been committed.
type Settlement struct {
	Outcome
	// Applied is false if the write had no effect because the row has changed since the fetch, for
	// example because another worker settled it.
	Applied bool
	// Reissued is true if the id now belongs to a different event. Nothing was written.
	Reissued bool
	// Fenced is true if the row's registration has ended. Nothing was written.
	Fenced bool
	// Undone is true if the database lacks the transaction of this success or of an earlier one in
	// its lane, or if a retry comes from an earlier run of the server. Nothing was written, and
	// Applied is false, so the lane reloads the event.
	Undone bool
	// RetryAt is the committed next_retry_at of a retry.
	RetryAt pgtype.Timestamptz
	// DueAt approximates RetryAt on this process's clock.
	DueAt time.Time
	// Dead is true if the write has made the event a dead letter of the subscriber.
	Dead bool
	// Orphaned is true if the event became a dead letter because its type has no subscriber, and no
	// standby subscribes to it either.
	Orphaned bool
}
