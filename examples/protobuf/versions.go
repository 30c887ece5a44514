package main

import (
	"github.com/outbox/outbox"
	"github.com/outbox/outbox/examples/protobuf/internal/pb"
)

// refundV1 has the fields of pb.Refund. It is another type, so encoding/json decodes it.
type refundV1 pb.Refund

var OrderRefunded = defineProto[*pb.Refund]("OrderRefunded", "order", outbox.Version(2),
	outbox.LiftFrom(1, func(old *refundV1) *pb.Refund { return (*pb.Refund)(old) }))
