package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/internal/publish/validate"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

// Definition binds the name of an event type to its aggregate type and to the Go type of its data,
// so that the compiler checks publishers and handlers. Create one with [Define], and use it to
// publish and to subscribe:
//
//	var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")
//
//	_, err := outbox.Publish(ctx, tx, OrderPlaced.Message(order.ID, order))
//	err = OrderPlaced.Subscribe(worker, "receipts", sendReceipt)
type Definition[T any] struct {
	eventType, aggregateType string
	version                  int
	lifts                    []Lift
	lockAggregate            bool
	codec                    publish.Encoder // a *codec[T], or nil for encoding/json
}

// Define defines an event type whose data is a T. The data has version 1, unless you state another
// with [Version]. Lifts convert older versions of the data to that one (see [LiftFrom]).
//
// The name eventType must be unique in the outbox, across all aggregate types and services. So
// write "OrderCancelled" instead of "Cancelled". An event of that name and of another aggregate
// type fails with [ErrDecode], unless package inbox has received it.
//
// Define panics if a name is empty or invalid, or if the lifts do not form a chain of consecutive
// versions that ends in T and in the stated version.
func Define[T any](eventType, aggregateType string, options ...DefineOption) *Definition[T] {
	d := &Definition[T]{eventType: eventType, aggregateType: aggregateType, version: 1}
	err := errors.Join(
		prefixError("event type", validate.Type(eventType)),
		prefixError("aggregate type", validate.Type(aggregateType)),
		d.setVersions(options),
	)
	if err != nil {
		panic(fmt.Sprintf("outbox: define %q: %v", eventType, err))
	}
	return d
}

// WithAggregateLock returns a copy of d whose messages have [Message.LockAggregate] set:
//
//	var OrderPaid = outbox.Define[Payment]("OrderPaid", "order").WithAggregateLock()
func (d *Definition[T]) WithAggregateLock() *Definition[T] {
	locking := *d
	locking.lockAggregate = true
	return &locking
}

func prefixError(subject string, err error) error {
	if err != nil {
		return fmt.Errorf("the %s %w", subject, err)
	}
	return nil
}

// Type returns the event type.
func (d *Definition[T]) Type() string { return d.eventType }

// AggregateType returns the type of the aggregate that the events are about.
func (d *Definition[T]) AggregateType() string { return d.aggregateType }

// Version returns the newest version of the data, which [Definition.Message] publishes.
func (d *Definition[T]) Version() int { return d.version }

// DataTypes maps each known version to the Go type of its data. Package catalogue uses it to
// describe the event type. A version that uses a [Codec] has the type json.RawMessage, because its
// Go type does not describe its JSON.
func (d *Definition[T]) DataTypes() map[int]reflect.Type {
	types := map[int]reflect.Type{d.Version(): reflect.TypeFor[T]()}
	for _, l := range d.lifts {
		types[l.version] = l.from
	}
	for version, t := range types {
		if d.codec != nil && t == reflect.TypeFor[T]() {
			types[version] = reflect.TypeFor[json.RawMessage]()
		}
	}
	return types
}

// Message returns an event to publish. The argument aggregate is your own string or integer key
// (see [AggregateID]), or a UUID. A UUID can be a uuid.UUID, a uuid.NullUUID, a pgtype.UUID, a type
// that is defined as one of those, or a struct that only embeds one. Any other type, or a NULL,
// fails when the message is published.
//
// Your key is stored beside the UUID that is derived from it, like [Message.AggregateKey]. An empty
// key fails, and so does one that the database cannot store as text. For a binary key, pass the
// result of [AggregateID].
func (d *Definition[T]) Message(aggregate any, data T) Message {
	id, key := publish.Identify(d.aggregateType, aggregate)
	return Message{
		AggregateType: d.aggregateType,
		AggregateID:   id,
		EventType:     d.eventType,
		Version:       d.Version(),
		Data:          data,
		LockAggregate: d.lockAggregate,
		definedKey:    key,
		encoder:       d.codec,
	}
}

// Subscribe registers fn as the subscriber's handler for this event type. See [Worker.Subscribe]
// and [Typed]. An event whose version the definition does not know fails with [ErrDecode].
//
// Subscribe returns an error if T or a lift's type is one that [dispatch.Typed] rejects. It also
// does if w has a definition of the same event type for another aggregate type.
func (d *Definition[T]) Subscribe(w *Worker, subscriber string, fn func(ctx context.Context, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, d.typed(fn), opts)
}

// SubscribeTx is [Definition.Subscribe] for a handler that writes to the outbox's own database. Its
// writes through tx take effect exactly once. See [TypedTx].
func (d *Definition[T]) SubscribeTx(w *Worker, subscriber string, db TxBeginner, fn func(ctx context.Context, tx pgx.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, handlertx.OnPGX(db, d.typed, fn), opts)
}

// SubscribeSQLTx is [Definition.SubscribeTx] for database/sql.
func (d *Definition[T]) SubscribeSQLTx(w *Worker, subscriber string, db *sql.DB, fn func(ctx context.Context, tx *sql.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, handlertx.OnSQL(db, d.typed, fn), opts)
}

// SubscribeTxBatch is [Definition.SubscribeTx] with shared transactions. See [TypedTxBatch].
func (d *Definition[T]) SubscribeTxBatch(w *Worker, subscriber string, pool *pgxpool.Pool, fn func(ctx context.Context, tx pgx.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, handlertx.Shared(handlertx.OnPGX(pool, d.typed, fn)), opts)
}

// SubscribeSQLTxBatch is [Definition.SubscribeTxBatch] for database/sql.
func (d *Definition[T]) SubscribeSQLTxBatch(w *Worker, subscriber string, db *sql.DB, fn func(ctx context.Context, tx *sql.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, handlertx.Shared(handlertx.OnSQL(db, d.typed, fn)), opts)
}

// Decode returns the data of e as handlers receive it: decoded, and lifted to the newest version.
func (d *Definition[T]) Decode(e *Event) (data T, err error) {
	capture := d.typed(func(_ context.Context, _ *Event, decoded T) error {
		data = decoded
		return nil
	})
	err = d.withLifts(capture).Handle(context.Background(), e)
	return data, err
}

// typed is [Typed] with the definition's codec.
func (d *Definition[T]) typed(fn func(context.Context, *Event, T) error) Handler {
	return codecFor[T](d.codec).typed(fn)
}

// subscribe registers h behind the lifts. That wrapper hides the type of h from the worker, so the
// options that depend on the type are added here.
func (d *Definition[T]) subscribe(w *Worker, subscriber string, h Handler, opts []SubscribeOption) error {
	w.definitionsMu.Lock()
	defer w.definitionsMu.Unlock()
	if known, ok := w.aggregateTypes[d.eventType]; ok && known != d.aggregateType {
		return w.refuse(fmt.Errorf("subscribe %q to %q: it is defined for both the aggregate types %s and %s: give each its own event type",
			subscriber, d.eventType, known, d.aggregateType))
	}

	if _, ok := h.(dispatch.SelfCompleting); ok {
		opts = append([]SubscribeOption{Transactional()}, opts...)
	}
	opts = w.transactional.WithAdmission(subscriber, h, opts)
	if err := w.Subscribe(d.eventType, subscriber, d.withLifts(h), opts...); err != nil {
		return err
	}
	w.aggregateTypes[d.eventType] = d.aggregateType
	return nil
}

// checkAggregateType returns an error if e only shares its name with the definition's events.
func (d *Definition[T]) checkAggregateType(e *Event) error {
	// A received event has the sender's source as its aggregate type, unless the sender names one.
	// An event that a test builds for Decode may have none.
	if e.AggregateType == d.aggregateType || e.AggregateType == "" || e.Metadata.Source != "" {
		return nil
	}
	return fmt.Errorf("%w: %s has the aggregate type %s, but is defined for %s: correct one of them, or give each its own event type",
		ErrDecode, e.Type, e.AggregateType, d.aggregateType)
}
