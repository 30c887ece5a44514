package main

//go:generate protoc --go_out=. --go_opt=paths=source_relative internal/pb/orders.proto internal/pb/refunds.proto

import (
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/protobuf/internal/pb"
)

var OrderPaid = defineProto[*pb.OrderPaid]("OrderPaid", "order")

// defineProto is outbox.Define for any generated message.
func defineProto[M proto.Message](eventType, aggregateType string, options ...outbox.DefineOption) *outbox.Definition[M] {
	return outbox.Define[M](eventType, aggregateType, options...).WithCodec(outbox.Codec[M]{
		Marshal: func(m M) ([]byte, error) {
			// Write the names that the generated structs have in their json tags.
			return protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
		},
		Unmarshal: func(text []byte) (m M, err error) {
			m = m.ProtoReflect().New().Interface().(M)
			// Ignore the fields that a newer publisher has added.
			err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(text, m)
			return m, err
		},
	})
}
