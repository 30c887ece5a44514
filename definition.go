package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/pg/insert"
)

// Definition binds the name of an event type to its aggregate and to the Go type of its data. Make
// one with [Define], and use it to publish and to subscribe:
//
//	var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order")
//
//	_, err := outbox.Publish(ctx, tx, OrderPlaced.Message(order.ID, order))
//	err := OrderPlaced.Subscribe(worker, "receipts", func(ctx context.Context, e *outbox.Event, o Order) error { … })
type Definition[T any] struct {
	eventType, aggregateType string
	lifts                    []Lift
}

// Define defines an event type. Its data is of version 1, or of the version that the last of the
// lifts makes. It panics if a name is empty, or if the lifts do not lead from one version to the
// next, and in the end to T.
func Define[T any](eventType, aggregateType string, lifts ...Lift) *Definition[T] {
	err := errors.Join(named("event type", insert.CheckType(eventType)), named("aggregate type", insert.CheckType(aggregateType)))
	for i, l := range lifts {
		next := reflect.TypeFor[T]()
		if i+1 < len(lifts) {
			next = lifts[i+1].old
		}
		if l.version != lifts[0].version+i || l.version < 1 {
			err = errors.Join(err, fmt.Errorf("lift %d is from version %d: give them in order, without gaps", i+1, l.version))
		}
		if l.new != next {
			err = errors.Join(err, fmt.Errorf("the lift from version %d makes a %s, but version %d is a %s", l.version, l.new, l.version+1, next))
		}
	}
	if err != nil {
		panic(fmt.Sprintf("outbox: define %q: %v", eventType, err))
	}
	return &Definition[T]{eventType, aggregateType, lifts}
}

func named(what string, err error) error {
	if err != nil {
		return fmt.Errorf("the %s %w", what, err)
	}
	return nil
}

// Lift makes data of one version into data of the next. Make one with [LiftFrom].
type Lift struct {
	version  int
	old, new reflect.Type
	handler  func(next Handler) Handler
}

// LiftFrom says how data of a version becomes data of the next one. So handlers see one form, also
// of events that were stored before a deploy:
//
//	var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order",
//		outbox.LiftFrom(1, func(o OrderV1) Order { return Order{Total: o.Amount, Currency: "EUR"} }))
//
// Remove a lift once no event of its version is left, also in archives that you want to replay.
func LiftFrom[Old, New any](version int, lift func(Old) New) Lift {
	return Lift{version, reflect.TypeFor[Old](), reflect.TypeFor[New](), func(next Handler) Handler {
		return Typed(func(ctx context.Context, e *Event, data Old) error {
			lifted := *e
			var err error
			lifted.Data, err = json.Marshal(lift(data))
			if err != nil {
				return fmt.Errorf("lift data of version %d: %w", version, err)
			}
			lifted.Version = version + 1
			return next.Handle(ctx, &lifted)
		})
	}}
}

// Type returns the event type.
func (d *Definition[T]) Type() string { return d.eventType }

// AggregateType returns the type of the aggregate that the events are about.
func (d *Definition[T]) AggregateType() string { return d.aggregateType }

// Version returns the version of the data that Message makes.
func (d *Definition[T]) Version() int {
	if n := len(d.lifts); n > 0 {
		return d.lifts[n-1].version + 1
	}
	return 1
}

// DataTypes returns the Go type of the data of each version that the definition knows. Package
// catalogue describes them.
func (d *Definition[T]) DataTypes() map[int]reflect.Type {
	types := map[int]reflect.Type{d.Version(): reflect.TypeFor[T]()}
	for _, l := range d.lifts {
		types[l.version] = l.old
	}
	return types
}

// Message returns an event to publish. The aggregate is named by its UUID, or by its own key, a
// text or a whole number: see [AggregateID].
func (d *Definition[T]) Message(aggregate any, data T) Message {
	return Message{AggregateType: d.aggregateType, EventType: d.eventType, Version: d.Version(), Data: data}.about(aggregate)
}

// Subscribe subscribes a function to the events: see [Worker.Subscribe] and [Typed].
func (d *Definition[T]) Subscribe(w *Worker, subscriber string, fn func(ctx context.Context, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, Typed(fn), opts)
}

// SubscribeTx subscribes a function that changes the outbox's own database: see [TypedTx].
func (d *Definition[T]) SubscribeTx(w *Worker, subscriber string, db TxBeginner, fn func(ctx context.Context, tx pgx.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, TypedTx(db, fn), opts)
}

// SubscribeSQLTx is [Definition.SubscribeTx] for database/sql.
func (d *Definition[T]) SubscribeSQLTx(w *Worker, subscriber string, db *sql.DB, fn func(ctx context.Context, tx *sql.Tx, e *Event, data T) error, opts ...SubscribeOption) error {
	return d.subscribe(w, subscriber, TypedSQLTx(db, fn), opts)
}

// Decode returns an event's data, lifted to the newest version, as handlers get it.
func (d *Definition[T]) Decode(e *Event) (data T, err error) {
	err = d.lifted(Typed(func(_ context.Context, _ *Event, decoded T) error {
		data = decoded
		return nil
	})).Handle(context.Background(), e)
	return data, err
}

func (d *Definition[T]) subscribe(w *Worker, subscriber string, h Handler, opts []SubscribeOption) error {
	if _, ok := h.(dispatch.SelfCompleting); ok {
		opts = append([]SubscribeOption{Transactional()}, opts...)
	}
	return w.Subscribe(d.eventType, subscriber, d.lifted(h), w.withAdmission(subscriber, h, opts)...)
}

// lifted returns a handler for the events of every version that the definition knows.
func (d *Definition[T]) lifted(h Handler) Handler {
	newest := d.Version()
	versions := map[int]Handler{newest: h}
	for i := len(d.lifts) - 1; i >= 0; i-- {
		l := d.lifts[i]
		versions[l.version] = l.handler(versions[l.version+1])
	}
	return HandlerFunc(func(ctx context.Context, e *Event) error {
		next := versions[max(1, e.Version)] // 0: the payload is not an envelope
		if next == nil {
			return fmt.Errorf("%w: %s has version %d, and this program knows %d to %d", ErrDecode, e.Type, e.Version, newest-len(d.lifts), newest)
		}
		return next.Handle(ctx, e)
	})
}
