package bench

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	redisclient "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/brokertest"
	"github.com/outbox/outbox/sink/brokertest/kraft"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/message"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
	"github.com/outbox/outbox/tracing"
)

// oneWayDelay is the simulated network delay to the broker, in each direction.
const oneWayDelay = time.Millisecond

// BenchmarkBrokers measures sinks with a round-trip time of 2 ms to their broker.
func BenchmarkBrokers(b *testing.B) {
	skipIfShort(b)
	for _, name := range []string{"webhook", "kafka", "nats", "redis"} {
		b.Run(name, func(b *testing.B) {
			// The outer benchmark runs once, so all rounds of -count share its opener.
			w := measure.DrainTo(name, opener(b, name))
			b.Run("aggregates=1000", func(b *testing.B) { runOne(b, w) })
		})
	}
}

// BenchmarkMiddleware measures the same sinks behind middleware. Tracing keeps their batches, and
// a plain middleware turns them off.
func BenchmarkMiddleware(b *testing.B) {
	skipIfShort(b)
	middleware := map[string]outbox.Middleware{
		"none":    nil,
		"tracing": tracing.Middleware(tracing.WithTracerProvider(sdktrace.NewTracerProvider())),
		"plain":   func(next outbox.Handler) outbox.Handler { return outbox.HandlerFunc(next.Handle) },
	}
	for _, name := range []string{"kafka", "nats", "rabbitmq", "redis"} {
		b.Run(name, func(b *testing.B) {
			w := measure.DrainBehind(name, opener(b, name), middleware)
			b.Run("aggregates=1000", func(b *testing.B) { runOne(b, w) })
		})
	}
}

// opener returns the function that gives each round its sink and broker.
func opener(b *testing.B, name string) measure.Opener {
	b.Helper()
	switch name {
	case "webhook":
		return webhookRoute
	case "kafka":
		// All rounds share one warm JVM. Its compiler would otherwise slow the sink, and count as
		// CPU time of the floor.
		broker := brokertest.RealKafka(b, kraft.Options{Measured: true})
		far := broker.Behind(b) // restarts the broker
		broker.Allow(b, "order")
		warmKafka(b, far.Addr(), 30*time.Second)
		return func() (*measure.Route, error) {
			flushDisks()
			return route(b, name, broker, far)
		}
	}
	return func() (*measure.Route, error) {
		broker := brokertest.Brokers[name](b)
		return route(b, name, broker, broker.Behind(b))
	}
}

// route connects a sink to a broker behind the proxy far.
func route(b *testing.B, name string, broker *brokertest.Broker, far *netcut.Proxy) (*measure.Route, error) {
	b.Helper()
	far.Delay(oneWayDelay)
	to, err := sink.Parse(broker.Address, sink.Options{Source: "/bench", Schemes: []sink.Scheme{kafka.Scheme, nats.Scheme, rabbitmq.Scheme, redis.Scheme}})
	if err != nil {
		return nil, err
	}
	r := &measure.Route{Sink: to}
	closers := []func(){to.(sink.Closer).Close}
	r.Close = func() {
		for _, end := range closers {
			end()
		}
	}
	end, err := clients[name](r, far.Addr())
	if err == nil {
		closers = append(closers, end)
		err = to.(sink.Checker).Check(b.Context())
	}
	if err != nil {
		r.Close()
	}
	return r, err
}

// sample returns the message that the direct clients send. It is as large as a sink's message.
func sample(prefix string) ([]message.Header, []byte) {
	data, _ := json.Marshal(strings.Repeat("x", 298))
	e := &outbox.Event{ID: 4711, PublicID: uuid.New(), AggregateType: "order", AggregateID: uuid.New(), Type: "OrderPlaced", Version: 1, OccurredAt: time.Now()}
	e.Data = data
	form := message.NewForm(prefix, "/bench", "binary")
	return form.Render(context.Background(), e)
}

// clients holds a function for each broker that connects its client directly, without an outbox.
var clients = map[string]func(r *measure.Route, host string) (end func(), err error){
	"kafka": func(r *measure.Route, host string) (func(), error) {
		client, err := kgo.NewClient(kgo.SeedBrokers(host), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.AllowAutoTopicCreation(), kgo.MetadataMinAge(500*time.Millisecond))
		if err != nil {
			return nil, err
		}
		headers, data := kafkaSample()
		r.Direct = func(ctx context.Context, messages int) error {
			failed := make(chan error, messages)
			for n := range messages {
				client.Produce(ctx, &kgo.Record{Topic: "direct", Key: []byte(strconv.Itoa(n % 1000)), Value: data, Headers: headers}, func(_ *kgo.Record, err error) { failed <- err })
			}
			return collectErrors(failed, messages)
		}
		return client.Close, nil
	},
	"rabbitmq": func(*measure.Route, string) (func(), error) { return func() {}, nil }, // has no floor
	"nats": func(r *measure.Route, host string) (func(), error) {
		conn, err := natsclient.Connect("nats://" + host)
		if err != nil {
			return nil, err
		}
		js, err := jetstream.New(conn)
		if err != nil {
			return nil, err
		}
		headers, data := sample("ce-")
		header := natsclient.Header{}
		for _, h := range headers {
			header[h.Name] = []string{h.Value}
		}
		r.Direct = func(ctx context.Context, messages int) error {
			var answers []jetstream.PubAckFuture
			for n := range messages {
				answer, err := js.PublishMsgAsync(&natsclient.Msg{Subject: "outbox.event.direct." + strconv.Itoa(n%1000), Header: header, Data: data})
				if err != nil {
					return err
				}
				answers = append(answers, answer)
			}
			for _, answer := range answers {
				select {
				case <-answer.Ok():
				case err := <-answer.Err():
					return err
				}
			}
			return nil
		}
		return conn.Close, nil
	},
	"redis": func(r *measure.Route, host string) (func(), error) {
		client := redisclient.NewClient(&redisclient.Options{Addr: host})
		headers, data := sample("ce_")
		var values []string
		for _, h := range headers {
			values = append(values, h.Name, h.Value)
		}
		values = append(values, "data", string(data))
		r.Direct = func(ctx context.Context, messages int) error {
			const (
				senders = 4
				atOnce  = 500
			)
			failed := make(chan error, senders)
			for range senders {
				go func() {
					var errs []error
					for sent := 0; sent < messages/senders; sent += atOnce {
						_, err := client.Pipelined(ctx, func(p redisclient.Pipeliner) error {
							for range min(atOnce, messages/senders-sent) {
								p.XAdd(ctx, &redisclient.XAddArgs{Stream: "direct", Values: values})
							}
							return nil
						})
						errs = append(errs, err)
					}
					failed <- errors.Join(errs...)
				}()
			}
			return collectErrors(failed, senders)
		}
		return func() { _ = client.Close() }, nil
	},
}

// collectErrors receives n results from answers and joins their errors.
func collectErrors(answers <-chan error, n int) error {
	var errs []error
	for range n {
		errs = append(errs, <-answers)
	}
	return errors.Join(errs...)
}
