package brokertest

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
)

// randomCalls returns the events of concurrent calls, of random shapes and sizes. spoil, unless it
// is nil, is applied to a few events. stuck has the ids of those events, and of the later events
// of their aggregates.
func randomCalls(random *rand.Rand, spoil func(*event.Event)) (calls [][]*event.Event, stuck map[int64]bool) {
	stuck = map[int64]bool{}
	calls = make([][]*event.Event, 1+random.IntN(12))
	var id int64
	for i := range calls {
		for range 1 + random.IntN(4) {
			aggregate := uuid.New()
			spoiled := false
			for range 1 + random.IntN(2)*random.IntN(30) {
				id++
				e := newEvent("order")
				e.ID = id
				e.AggregateID = aggregate
				e.Data = fmt.Appendf(nil, `{"n": %d}`, id)
				e.Metadata.CorrelationID = strings.Repeat("x", random.IntN(2)*random.IntN(9000))
				if spoil != nil && random.IntN(40) == 0 {
					spoil(e)
					spoiled = true
				}
				if spoiled {
					stuck[id] = true
				}
				calls[i] = append(calls[i], e)
			}
		}
	}
	return calls, stuck
}

// sendAsWorker sends events until each is confirmed, or stuck behind an event that is at fault. It
// never sends a confirmed event again, so a false confirmation shows as a loss.
func sendAsWorker(t *testing.T, s sink.Sink, events []*event.Event) {
	pgtest.Eventually(t, func() error {
		var again []*event.Event
		var reason error
		failed := map[uuid.UUID]error{}
		for i, err := range sendAll(t, s, events...) {
			err = cmp.Or(failed[events[i].AggregateID], err)
			failed[events[i].AggregateID] = err
			if err != nil && dispatch.ScopeOf(err) != dispatch.ScopeEvent {
				again = append(again, events[i])
				reason = err
			}
		}
		events = again
		return reason
	})
}

// checkRandomCalls makes [randomCalls]. All but the stuck events must arrive, in order.
func checkRandomCalls(t *testing.T, s sink.Sink, seed uint64, spoil func(*event.Event), read func(testing.TB) []Message) {
	calls, stuck := randomCalls(rand.New(rand.NewPCG(seed, 0)), spoil)
	var group sync.WaitGroup
	for _, events := range calls {
		group.Go(func() { sendAsWorker(t, s, events) })
	}
	group.Wait()

	messages := read(t)
	checkArrived(t, messages, len(slices.Concat(calls...))-len(stuck))
	for id := range stuck {
		if slices.ContainsFunc(messages, func(m Message) bool { return m.Attribute("outboxid") == fmt.Sprint(id) }) {
			t.Fatalf("event %d has overtaken a refused one", id)
		}
	}
}

func oversize(e *event.Event) { e.Metadata.CorrelationID = strings.Repeat("x", 25_000) }

// The simulator refuses requests at random, which a real broker cannot be made to do. Without
// idempotence, a broker checks no sequence numbers, as if it had forgotten the producer.
func TestKafkaOrderUnderRefusals(t *testing.T) {
	t.Parallel()
	reasons := []*kerr.Error{
		kerr.NotLeaderForPartition, kerr.NotEnoughReplicas, kerr.RequestTimedOut, kerr.UnknownTopicID, kerr.KafkaStorageError,
		kerr.TopicAuthorizationFailed, kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.UnknownServerError,
	}
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			fake := startFakeKafka(t)
			random := rand.New(rand.NewPCG(seed, 1))
			fake.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
				fake.kafka.KeepControl()
				produce, ok := request.(*kmsg.ProduceRequest)
				switch {
				case !ok:
					return request.ResponseKind(), nil, seed%3 > 0 && request.Key() == kmsg.DescribeConfigs.Int16()
				case random.IntN(30) == 0:
					return nil, errors.New("close the connection"), true
				}
				return refusal(produce, reasons[random.IntN(len(reasons))]), nil, random.IntN(8) == 0
			})
			scheme := kafka.Scheme
			if seed%2 == 1 {
				scheme = kafka.SchemeWith(kgo.DisableIdempotentWrite())
			}
			b := kafkaAt(t, fake.server)
			s, _ := openWith(t, b.Address+"?max-bytes=40000", scheme)
			checkRandomCalls(t, s, seed, oversize, b.Read)
		})
	}
}
