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
	amqp "github.com/rabbitmq/amqp091-go"
	redisclient "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/measure"
	"github.com/outbox/outbox/internal/testrig/netcut"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/brokertest"
	"github.com/outbox/outbox/sink/brokertest/kraft"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/message"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

// oneWayDelay is the simulated network delay to the broker, in each direction.
const oneWayDelay = time.Millisecond

// BenchmarkBrokers measures each sink with a round-trip time of 2 ms to its broker.
func BenchmarkBrokers(b *testing.B) {
	for _, name := range []string{"webhook", "kafka", "nats", "redis", "rabbitmq"} {
		b.Run(name, func(b *testing.B) {
			open := opener(b, name)
			for _, aggregates := range []int{1000, 1} {
				if name == "webhook" && aggregates == 1 {
					continue // This would only measure one request per round trip.
				}
				w := measure.DrainTo(name, aggregates, 30_000, open)
				b.Run(w.Name[strings.LastIndex(w.Name, "/")+1:], func(b *testing.B) { runOne(b, w) })
			}
			if name == "nats" {
				b.Run("latency", func(b *testing.B) { runOne(b, measure.LatencyTo(name, open)) })
			}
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
		r.RoundTrip = func(context.Context) error { _, err := conn.RTT(); return err }
		r.Consume = func(ctx context.Context, arrived func(id int64)) error {
			consumer, err := js.OrderedConsumer(ctx, "OUTBOX", jetstream.OrderedConsumerConfig{})
			if err != nil {
				return err
			}
			consuming, err := consumer.Consume(func(m jetstream.Msg) {
				if id, err := strconv.ParseInt(m.Headers()["ce-outboxid"][0], 10, 64); err == nil {
					arrived(id)
				}
			})
			if err != nil {
				return err
			}
			<-ctx.Done()
			consuming.Stop()
			<-consuming.Closed()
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
	"rabbitmq": func(r *measure.Route, host string) (func(), error) {
		conn, err := amqp.Dial("amqp://guest:guest@" + host + "/")
		if err != nil {
			return nil, err
		}
		channel, err := conn.Channel()
		if err == nil {
			err = channel.Confirm(false)
		}
		if err == nil {
			_, err = channel.QueueDeclare("direct", true, false, false, false, nil)
		}
		headers, data := sample("cloudEvents:")
		table := amqp.Table{}
		for _, h := range headers {
			table[h.Name] = h.Value
		}
		r.Direct = func(ctx context.Context, messages int) error {
			var answers []*amqp.DeferredConfirmation
			for range messages {
				answer, err := channel.PublishWithDeferredConfirmWithContext(ctx, "", "direct", false, false, amqp.Publishing{DeliveryMode: amqp.Persistent, Headers: table, Body: data})
				if err != nil {
					return err
				}
				answers = append(answers, answer)
			}
			for _, answer := range answers {
				if !answer.Wait() {
					return errors.New("the broker has refused a message")
				}
			}
			return nil
		}
		return func() { _ = conn.Close() }, err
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
