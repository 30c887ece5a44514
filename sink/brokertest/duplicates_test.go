package brokertest

import (
	"bytes"
	"context"
	"maps"
	"strings"
	"testing"

	"github.com/google/uuid"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/sink"
)

// natsStreams is a NATS server, and ten events of one aggregate to send to it. Its tests do not run
// in parallel: ids depend on all sinks of the process.
type natsStreams struct {
	*testing.T
	address string
	js      jetstream.JetStream
	events  []*event.Event
	log     bytes.Buffer
}

func newNATSStreams(t *testing.T) *natsStreams {
	n := &natsStreams{T: t, address: "nats://" + startNATS(t).server}
	conn, err := natsclient.Connect(n.address)
	n.must(err)
	t.Cleanup(conn.Close)
	n.js, err = jetstream.New(conn)
	n.must(err)
	for id := range int64(10) {
		n.events = append(n.events, &event.Event{ID: id, PublicID: uuid.New(), AggregateType: "order", Type: "Paid", Data: []byte("{}")})
	}
	return n
}

func (n *natsStreams) must(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func (n *natsStreams) stream(name string, subjects ...string) jetstream.Stream {
	// NATS 2.12 rejects the field AllowBatchPublish.
	batches := !strings.HasPrefix(n.js.Conn().ConnectedServerVersion(), "2.12.")
	stream, err := n.js.CreateOrUpdateStream(n.Context(), jetstream.StreamConfig{Name: name, Subjects: subjects, AllowBatchPublish: batches})
	n.must(err)
	return stream
}

func (n *natsStreams) sink(subject string) sink.Sink {
	s, err := sink.Parse(n.address+"/"+subject, sink.Options{Source: "/outbox/test", Schemes: schemes, Log: zerolog.New(&n.log)})
	n.must(err)
	n.Cleanup(s.(sink.Closer).Close)
	return s
}

// send gives each sink the first event alone, and the others as a batch.
func (n *natsStreams) send(ctx context.Context, sinks ...sink.Sink) {
	n.Helper()
	for _, s := range sinks {
		n.must(s.Handle(ctx, n.events[0]))
		n.must(s.(dispatch.BatchHandler).HandleBatch(ctx, n.events[1:]))
	}
}

func (n *natsStreams) has(stream jetstream.Stream, want map[string]uint64) {
	n.Helper()
	info, err := stream.Info(n.Context(), jetstream.WithSubjectFilter(">"))
	n.must(err)
	if !maps.Equal(info.State.Subjects, want) {
		n.Errorf("the stream has %v, want %v", info.State.Subjects, want)
	}
}

func (n *natsStreams) hasPublicID(stream jetstream.Stream, seq uint64, header string) {
	n.Helper()
	m, err := stream.GetMsg(n.Context(), seq)
	n.must(err)
	if got := m.Header.Get(header); got != n.events[0].PublicID.String() {
		n.Errorf("%s of message %d is %q, and not the public id", header, seq, got)
	}
}

func TestNATSTwoSinksOnOneStream(t *testing.T) {
	n := newNATSStreams(t)
	subjects := []string{"both.mail", "both.of-{aggregate_type}"}
	stream := n.stream("BOTH", "both.mail", "both.of-order")
	// The second round simulates a restart after a crash, with the sinks in a different order.
	for i := range 2 {
		a := n.sink(subjects[i])
		b := n.sink(subjects[1-i])
		n.send(t.Context(), a, b)
		n.has(stream, map[string]uint64{"both.mail": 10, "both.of-order": 10})
		if got := strings.Count(n.log.String(), "duplicate_dropped"); got != 2*i {
			t.Errorf("want %d lines: %s", 2*i, &n.log)
		}
		a.(sink.Closer).Close()
		b.(sink.Closer).Close()
	}
}

func TestNATSTwoSinksOnTwoStreams(t *testing.T) {
	n := newNATSStreams(t)
	left := n.stream("LEFT", "left")
	right := n.stream("RIGHT", "right")
	a := n.sink("left")
	b := n.sink("right")
	n.send(t.Context(), a, b, a, b)
	n.hasPublicID(left, 1, jetstream.MsgIDHeader)
	n.hasPublicID(right, 1, jetstream.MsgIDHeader)

	// An operator joins the streams under the running sinks.
	n.must(n.js.DeleteStream(t.Context(), "RIGHT"))
	n.stream("LEFT", "left", "right")
	n.send(t.Context(), b)
	n.has(left, map[string]uint64{"left": 10, "right": 10})
}

func TestNATSReplay(t *testing.T) {
	n := newNATSStreams(t)
	stream := n.stream("AGAIN", "again")
	s := n.sink("again")
	for i, token := range []string{"", "first", "second"} {
		n.send(handlerctx.WithReplay(t.Context(), token), s, s) // twice, as after a lost acknowledgement
		n.has(stream, map[string]uint64{"again": 10 * uint64(i+1)})
	}
	n.hasPublicID(stream, 1, jetstream.MsgIDHeader)
	n.hasPublicID(stream, 11, "id")
}

func TestNATSGroupsOnOneStream(t *testing.T) {
	n := newNATSStreams(t)
	stream := n.stream("GROUPS", "groups.*")
	for _, to := range [][2]string{{"", "a"}, {"billing", "a"}, {"mail", "a"}, {"mail", "b"}} {
		s := n.sink("groups." + to[1]) // alone, as in a program of its own
		n.send(groups.With(t.Context(), to[0]), s, s)
		s.(sink.Closer).Close()
	}
	n.has(stream, map[string]uint64{"groups.a": 30, "groups.b": 10})
	n.hasPublicID(stream, 1, jetstream.MsgIDHeader)
}
