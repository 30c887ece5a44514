package outbox

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/internal/publish"
)

// DefineOption describes the versions of a definition's data. Create one with [Version] or
// [LiftFrom], and pass it to [Define].
type DefineOption struct {
	version int
	// The other fields are set only for a lift.
	from, to reflect.Type
	// handler returns a handler that converts an event's data and passes the event on to next. own
	// is the definition's codec.
	handler func(own publish.Encoder, next Handler) Handler
}

// Lift is the option that converts data from one version to the next, which is also known as
// upcasting.
type Lift = DefineOption

// Version states the version of the data that a definition publishes, and that its handlers get. It
// defaults to 1. Keep this option when you delete the last lift, or subscribers would take the new
// data for version 1.
func Version(version int) DefineOption { return DefineOption{version: version} }

// LiftFrom returns a [Lift] that converts data from version to version+1. Handlers then see only
// the newest type, even for events that were stored before a deploy:
//
//	var OrderPlaced = outbox.Define[Order]("OrderPlaced", "order", outbox.Version(2),
//		outbox.LiftFrom(1, func(o OrderV1) Order {
//			return Order{Total: o.Amount, Currency: "EUR"}
//		}))
//
// Keep a lift as long as events of its version exist, including in archives that you may replay.
//
// A lift's result is encoded as JSON on its way to the handler, under the rules of [Message.Data].
// The attempt fails if it breaks them.
func LiftFrom[Old, New any](version int, lift func(Old) New) Lift {
	handler := func(own publish.Encoder, next Handler) Handler {
		output := codecFor[New](own)
		h := codecFor[Old](own).typed(func(ctx context.Context, e *Event, data Old) error {
			lifted := *e
			var err error
			lifted.Data, err = output.marshal(lift(data))
			if err != nil {
				return fmt.Errorf("lift data of version %d: %w", version, withoutMarshalerText(err, output != nil && output.Marshal != nil))
			}
			lifted.Version = version + 1
			return next.Handle(ctx, &lifted)
		})
		return &checkedHandler{h, cmp.Or(jsontype.CheckHandler(next), jsontype.CheckHandler(h))}
	}
	return Lift{
		version: version,
		from:    reflect.TypeFor[Old](),
		to:      reflect.TypeFor[New](),
		handler: handler,
	}
}

// setVersions applies the options of [Define].
func (d *Definition[T]) setVersions(options []DefineOption) (err error) {
	var stated []int
	for _, option := range options {
		if option.handler == nil {
			stated = append(stated, option.version)
		} else {
			d.lifts = append(d.lifts, option)
		}
	}
	for i, l := range d.lifts {
		next := reflect.TypeFor[T]()
		if i+1 < len(d.lifts) {
			next = d.lifts[i+1].from
		}
		if l.version != d.lifts[0].version+i || l.version < 1 {
			err = errors.Join(err, fmt.Errorf("lift %d is from version %d: give them in order, without gaps", i+1, l.version))
		}
		if l.to != next {
			err = errors.Join(err, fmt.Errorf("the lift from version %d makes a %s, but version %d is a %s", l.version, l.to, l.version+1, next))
		}
		d.version = l.version + 1
	}
	switch {
	case err != nil || stated == nil && d.lifts == nil:
		return err
	case stated == nil:
		return fmt.Errorf("it has lifts, but states no version: add outbox.Version(%d) before the first lift", d.version)
	case len(stated) > 1 || stated[0] < 1:
		return fmt.Errorf("it states the versions %v: give one outbox.Version, of 1 or more", stated)
	case d.lifts != nil && stated[0] != d.version:
		return fmt.Errorf("it states version %d, but its lifts lead to version %d", stated[0], d.version)
	}
	d.version = stated[0]
	return nil
}

// withoutMarshalerText redacts an error of encoding a lift's result if a codec or a marshaler has
// written it. Such a text can quote the event's data, and would be logged and stored.
func withoutMarshalerText(err error, byCodec bool) error {
	if byCodec {
		return sanitise.Redacted(fmt.Sprintf("the codec returned a %T", err), err)
	}
	if marshaler, ok := errors.AsType[*json.MarshalerError](err); ok {
		return sanitise.Redacted(fmt.Sprintf("the marshaler of %s has failed", marshaler.Type), err)
	}
	return err
}

// withLifts returns a handler that lifts an event of any known version to the newest version, and
// then calls h. It fails the events that d does not describe.
func (d *Definition[T]) withLifts(h Handler) Handler {
	newest := d.Version()
	oldest := newest - len(d.lifts)
	versions := map[int]Handler{newest: h}
	for _, l := range slices.Backward(d.lifts) {
		versions[l.version] = l.handler(d.codec, versions[l.version+1])
	}
	supported := fmt.Sprintf("version %d", newest)
	if oldest < newest {
		supported = fmt.Sprintf("versions %d to %d", oldest, newest)
	}
	byVersion := HandlerFunc(func(ctx context.Context, e *Event) error {
		if err := d.checkAggregateType(e); err != nil {
			return err
		}
		next := versions[max(1, e.Version)] // Version is 0 if the payload is not an envelope.
		if next == nil {
			return fmt.Errorf("%w: %s has version %d, but this program supports only %s", ErrDecode, e.Type, e.Version, supported)
		}
		return next.Handle(ctx, e)
	})
	return &checkedHandler{byVersion, jsontype.CheckHandler(versions[oldest])}
}

// checkedHandler tells the worker whether the data survives all types that an event passes through.
type checkedHandler struct {
	Handler
	refusal error
}

// CheckData implements [jsontype.Checked].
func (h *checkedHandler) CheckData() error { return h.refusal }
