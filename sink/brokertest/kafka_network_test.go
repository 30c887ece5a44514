package brokertest

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink/kafka"
)

var networkSeed = flag.Uint64("kafka.seed", 0, "the first of the seeds of TestKafkaOrderOnABadNetwork")

// fate is what a [badNetwork] does with a request.
type fate int

const (
	passed        fate = iota
	delayed            // the request and its response are slow
	requestLost        // the connection closes
	responseLost       // the connection closes after the broker has handled the request
	responseLate       // the client times out after the broker has handled the request
	heldAndClosed      // the connection closes, and the broker gets the request later
	heldSilently       // the client times out, and the broker gets the request later
)

// badNetwork is a proxy that disturbs the requests for producing, and for producer ids.
type badNetwork struct {
	mu     sync.Mutex
	random *rand.Rand
	fates  []fate   // those to choose from
	held   []func() // each delivers a request, and waits for the response
}

func (n *badNetwork) choose(fates ...fate) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.fates = fates
}

func (n *badNetwork) fateOf(request []byte) fate {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch kmsg.Key(binary.BigEndian.Uint16(request[4:])) {
	case kmsg.Produce:
		return n.fates[n.random.IntN(len(n.fates))]
	case kmsg.InitProducerID:
		return []fate{passed, passed, passed, requestLost}[n.random.IntN(4)]
	default:
		return passed
	}
}

// release delivers a share of the held requests in random order, and returns their number.
func (n *badNetwork) release(percent int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.random.Shuffle(len(n.held), func(i, j int) { n.held[i], n.held[j] = n.held[j], n.held[i] })
	count := len(n.held) * percent / 100
	for _, deliver := range n.held[:count] {
		deliver()
	}
	n.held = n.held[count:]
	return count
}

func (n *badNetwork) dial(ctx context.Context, network, host string) (net.Conn, error) {
	broker, err := new(net.Dialer).DialContext(ctx, network, host)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go n.serve(far, broker)
	return near, nil
}

func (n *badNetwork) serve(client, broker net.Conn) {
	defer client.Close()
	for {
		request := readFrame(client)
		if request == nil {
			_ = broker.Close()
			return
		}
		exchange := func() []byte {
			_, _ = broker.Write(request)
			return readFrame(broker)
		}
		f := n.fateOf(request)
		switch f {
		case passed, delayed:
			latency := map[fate]time.Duration{delayed: 30 * time.Millisecond}[f]
			time.Sleep(latency)
			response := exchange()
			time.Sleep(latency)
			_, _ = client.Write(response)
			continue
		case requestLost:
			_ = broker.Close()
		case responseLost, responseLate:
			exchange()
			_ = broker.Close()
		case heldAndClosed, heldSilently:
			n.mu.Lock()
			n.held = append(n.held, func() {
				exchange()
				_ = broker.Close()
			})
			n.mu.Unlock()
		}
		if f == responseLate || f == heldSilently {
			_, _ = io.Copy(io.Discard, client)
		}
		return
	}
}

// readFrame returns a request or response with its length, or nil if the connection has ended.
func readFrame(from io.Reader) []byte {
	frame := make([]byte, 4)
	_, err := io.ReadFull(from, frame)
	if err == nil {
		frame = append(frame, make([]byte, binary.BigEndian.Uint32(frame))...)
		_, err = io.ReadFull(from, frame[4:])
	}
	if err != nil {
		return nil
	}
	return frame
}

// Whenever a request arrives, an aggregate's last record is its newest event. The seed does not fix
// the timing.
func TestKafkaOrderOnABadNetwork(t *testing.T) {
	tier.In(t, tier.Default, tier.Kafka, tier.Brokers)
	t.Parallel()
	server := startKafka(t).server
	var group sync.WaitGroup // the seeds mostly wait
	for i := range uint64(8) {
		seed := *networkSeed + i
		group.Go(func() {
			t.Run(fmt.Sprint(seed), func(t *testing.T) { checkLateRequests(t, kafkaAt(t, server), seed) })
		})
	}
	group.Wait()
}

func checkLateRequests(t *testing.T, b *Broker, seed uint64) {
	const aggregates = 24
	random := rand.New(rand.NewPCG(seed, 0))
	network := &badNetwork{random: rand.New(rand.NewPCG(seed, 1))}
	s, logs := openWith(t, b.Address, kafka.SchemeWith(kgo.Dialer(network.dial),
		kgo.ProduceRequestTimeout(100*time.Millisecond), kgo.RequestTimeoutOverhead(time.Second)))
	// inCalls deals the aggregates to concurrent calls, differently each time.
	inCalls := func(count int, events []*event.Event, send func([]*event.Event)) {
		calls := make([][]*event.Event, count)
		callOf := random.Perm(aggregates)
		for i, e := range events {
			call := callOf[i%aggregates] % len(calls)
			calls[call] = append(calls[call], e)
		}
		var group sync.WaitGroup
		for _, events := range calls {
			group.Go(func() { send(events) })
		}
		group.Wait()
	}

	for events := range slices.Chunk(numbered(6*aggregates, aggregates, "order"), 3*aggregates) {
		network.choose(requestLost, responseLost, responseLate, heldSilently, heldAndClosed, heldAndClosed, heldAndClosed)
		if seed%2 == 0 {
			network.choose(heldAndClosed)
		}
		inCalls(2+random.IntN(7), events[:aggregates], func(events []*event.Event) {
			if slices.Contains(sendAll(t, s, events...), nil) {
				t.Error("an event is confirmed without a response")
			}
		})
		network.choose(passed, passed, passed, passed, delayed, delayed, requestLost, responseLost, heldAndClosed)
		late := 0
		for part := range slices.Chunk(events, (1+random.IntN(3))*aggregates) {
			late += network.release(10 * random.IntN(3))
			// Many calls would use every producer id, and fence off all requests by chance.
			inCalls(1+random.IntN(3), part, func(events []*event.Event) { sendAsWorker(t, s, events) })
		}
		late += network.release(100)
		t.Logf("%d requests arrived late", late)

		if logs.count("records_may_be_lost") > 0 {
			t.Error("the sink reports a loss")
		}

		messages := b.Read(t)
		checkArrived(t, messages, int(events[len(events)-1].ID))
		last := map[string]string{}
		for _, m := range messages {
			last[m.Attribute("subject")] = m.Attribute("outboxid")
		}
		for _, e := range events[2*aggregates:] {
			if got := last[e.AggregateID.String()]; got != fmt.Sprint(e.ID) {
				t.Fatalf("an aggregate ends with event %s instead of %d", got, e.ID)
			}
		}
	}
}
