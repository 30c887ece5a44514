package outbox

import (
	"context"
	"fmt"
	"reflect"

	"github.com/outbox/outbox/internal/lib/eventdata"
	"github.com/outbox/outbox/internal/lib/jsontype"
	"github.com/outbox/outbox/internal/publish"
)

// Codec converts the data of a [Definition] to and from JSON, in place of encoding/json. Both
// functions must be safe for concurrent use. See [Definition.WithCodec].
type Codec[T any] struct {
	// Marshal returns data as JSON text. An error, a panic, or text that is not JSON fails the
	// publish with an [InvalidMessageError]. If Marshal is nil, data is encoded and checked like
	// [Message.Data].
	Marshal func(data T) ([]byte, error)
	// Unmarshal returns a new T, and must not modify text. It should ignore unknown fields, so that
	// publishers can add some. Its error fails the attempt with [ErrDecode]. Only the error's type
	// is logged, because its text can quote the data; [Definition.Decode] returns it for errors.As.
	// [Typed] rejects data that has a renamed field, or none of the fields of T, but a codec accepts
	// such data unless Unmarshal returns an error.
	Unmarshal func(text []byte) (T, error)
}

// WithCodec returns a copy of d that uses c instead of encoding/json, as a protobuf message needs:
//
//	var OrderPaid = outbox.Define[*pb.OrderPaid]("OrderPaid", "order").
//		WithCodec(outbox.Codec[*pb.OrderPaid]{
//			Marshal: func(m *pb.OrderPaid) ([]byte, error) {
//				return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
//			},
//			Unmarshal: func(text []byte) (*pb.OrderPaid, error) {
//				m := new(pb.OrderPaid)
//				return m, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m)
//			},
//		})
//
// The codec is used by the definition's messages, all its subscriptions, [Definition.Decode] and
// package outboxtest. It is not used by [Typed], or by a [Message] that you fill in yourself.
// Without UseProtoNames, a Typed handler would silently miss a field such as amount_cents.
//
// To turn off only the checks for missing fields, as for a struct of another module, leave out
// Marshal. A renamed field then reads as zero:
//
//	outbox.Codec[Ticket]{Unmarshal: func(text []byte) (t Ticket, err error) {
//		err = json.Unmarshal(text, &t)
//		return t, err
//	}}
//
// If events of this type are already stored in another format, give the data a new version when you
// add the codec (see [LiftFrom]). Otherwise the codec could ignore fields of the stored events as
// unknown, as protojson does with a oneof.
//
// Lifts use the codec for each version whose type is T, and encoding/json for the other versions.
// So lift the events that encoding/json has stored from a copy of the type, and not from T:
//
//	type orderPaidV1 pb.OrderPaid
//
//	outbox.Version(2),
//	outbox.LiftFrom(1, func(old *orderPaidV1) *pb.OrderPaid { return (*pb.OrderPaid)(old) }),
//
// If the message has a oneof, lift from a struct of your own that matches the stored JSON.
//
// Package catalogue cannot see the fields of a version that uses the codec, so it neither lists
// them nor checks them for changes.
//
// WithCodec panics if c.Unmarshal is nil. It also panics if a lift takes a protobuf message other
// than T, because encoding/json would misread the output of protojson. Wrap such a message in
// a type that has the methods MarshalJSON and UnmarshalJSON.
func (d *Definition[T]) WithCodec(c Codec[T]) *Definition[T] {
	if c.Unmarshal == nil {
		panic(fmt.Sprintf("outbox: define %q: a codec needs Unmarshal", d.eventType))
	}
	for _, l := range d.lifts {
		target, hasUnmarshaler := jsontype.Target(l.from)
		if l.from != reflect.TypeFor[T]() && !hasUnmarshaler && jsontype.IsProtobuf(target) {
			panic(fmt.Sprintf("outbox: define %q: the codec does not serve version %d, which is the protobuf message %s: wrap it in a type with MarshalJSON and UnmarshalJSON",
				d.eventType, l.version, l.from))
		}
	}
	coded := *d
	coded.codec = (*codec[T])(&c)
	return &coded
}

// codec adds the internal methods to a [Codec]. A nil *codec stands for encoding/json.
type codec[T any] Codec[T]

// codecFor returns a definition's own codec if that serves the type T, and otherwise nil.
func codecFor[T any](own publish.Encoder) *codec[T] {
	c, _ := own.(*codec[T])
	return c
}

// Encode implements [publish.Encoder].
func (c *codec[T]) Encode(data any) (text []byte, ok bool, err error) {
	typed, ok := data.(T)
	if ok {
		text, err = c.marshal(typed)
	}
	return text, ok, err
}

// marshal encodes the data of a message, or the result of a lift.
func (c *codec[T]) marshal(data T) ([]byte, error) {
	if c == nil || c.Marshal == nil {
		return jsontype.Marshal(data)
	}
	text, err := c.Marshal(data)
	if err != nil {
		return nil, err
	}
	return text, jsontype.CheckText(data, text)
}

// typed is [Typed] with this codec, for the version whose type is T.
func (c *codec[T]) typed(fn func(context.Context, *Event, T) error) Handler {
	if c == nil {
		return eventdata.Versioned(fn)
	}
	return HandlerFunc(func(ctx context.Context, e *Event) error {
		data, err := c.Unmarshal(e.Data)
		if err != nil {
			return eventdata.CodecFailure(reflect.TypeFor[T](), e, err)
		}
		return fn(ctx, e, data)
	})
}
