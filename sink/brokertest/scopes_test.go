package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	natsclient "github.com/nats-io/nats.go"
	amqp "github.com/rabbitmq/amqp091-go"
	redisclient "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/kafka"
	"github.com/outbox/outbox/sink/nats"
	"github.com/outbox/outbox/sink/rabbitmq"
	"github.com/outbox/outbox/sink/redis"
)

// scoped is a sink whose server takes messages of 1 MiB, and forbids the aggregate type "secret".
type scoped struct {
	sink.Sink
	stop func()
	// These hold the server's error text for each failure, or are empty if it has no such failure.
	largeBody, largeHeader, forbidden, throttled string
	// overload makes the server throttle, and returns the sink to use.
	overload func() sink.Sink
}

var scopedSinks = map[string]func(*testing.T) scoped{
	"kafka": scopedKafka, "nats": scopedNATS, "rabbitmq": scopedRabbitMQ, "redis": scopedRedis, "webhook": scopedWebhook,
}

// TestScopes puts each sink through each scope of failure. The error has the server's reason, and
// the events outside of the scope are delivered.
func TestScopes(t *testing.T) {
	t.Parallel()
	for name, start := range scopedSinks {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			sendUntilTaken(t, s.Sink, newEvent("order"))
			body := newEvent("order")
			header := newEvent("order")
			body.Data = []byte(`"` + strings.Repeat("x", 2<<20) + `"`)
			header.Metadata.CorrelationID = strings.Repeat("x", 140_000)
			s.failsAlone(t, body, dispatch.ScopeEvent, s.largeBody)
			s.failsAlone(t, header, dispatch.ScopeEvent, s.largeHeader)
			s.failsAlone(t, newEvent("secret"), dispatch.ScopeDestination, s.forbidden)
			if s.overload != nil {
				overloaded := s.overload()
				pgtest.Eventually(t, func() error {
					err := cmp.Or(sendAll(t, overloaded, numbered(100, 100, "order")...)...)
					if err == nil || dispatch.ScopeOf(err) != dispatch.ScopeRate {
						return fmt.Errorf("the sink does not slow down: %v", err)
					}
					wantError(t, err, s.throttled)
					return nil
				})
			}
			s.stop()
			for _, err := range sendAll(t, s.Sink, newEvent("order"), newEvent("other")) {
				if err == nil || dispatch.ScopeOf(err) != dispatch.ScopeReceiver {
					t.Errorf("without the server: %v", err)
				}
			}
		})
	}
}

// failsAlone sends a bad event between good ones.
func (s scoped) failsAlone(t *testing.T, bad *event.Event, scope dispatch.Scope, reason string) {
	t.Helper()
	if reason == "" {
		return
	}
	for _, aggregates := range []int{20, 2} {
		errs := sendAll(t, s.Sink, slices.Insert(numbered(20, aggregates, "order"), 10, bad)...)
		err := errs[10]
		wantError(t, err, reason)
		if err != nil && (dispatch.ScopeOf(err) != scope || isDead(t, err) != (scope == dispatch.ScopeEvent)) {
			t.Errorf("scope %d, want %d, or the wrong outcome: %v", dispatch.ScopeOf(err), scope, err)
		}
		if err := cmp.Or(slices.Delete(errs, 10, 11)...); err != nil {
			t.Errorf("beside %q: %v", reason, err)
		}
	}
}

// isDead reports whether an error makes a dead letter at the first attempt.
func isDead(t *testing.T, failure error) bool {
	d, err := dispatch.New(dispatch.Config{})
	must(t, err)
	must(t, d.Subscribe("Paid", "test", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return failure })))
	return d.Dispatch(t.Context(), 0, &event.Event{Type: "Paid", Attempt: 1}).Kind == dispatch.Dead
}

func scopedKafka(t *testing.T) scoped {
	may := func(topic string, do kmsg.ACLOperation) kfake.ACL {
		return kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: topic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: do, Allow: true}
	}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(freePort(t)), kfake.SeedTopics(1, "order", "secret"), kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.User("PLAIN", "app", "pw", may("order", kmsg.ACLOperationWrite), may("secret", kmsg.ACLOperationDescribe)))
	must(t, err)
	t.Cleanup(cluster.Close)
	connect := func() sink.Sink {
		s, _ := openWith(t, "kafka://"+cluster.ListenAddrs()[0]+"/{aggregate_type}?max-bytes=3000000", kafka.SchemeWith(kgo.SASL(plain.Auth{User: "app", Pass: "pw"}.AsMechanism())))
		return s
	}
	return scoped{Sink: connect(), stop: cluster.Close, largeBody: "MESSAGE_TOO_LARGE", forbidden: "TOPIC_AUTHORIZATION_FAILED", throttled: "throttle_time_ms", overload: func() sink.Sink {
		cluster.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) { // kfake enforces no quotas
			cluster.KeepControl()
			answer := refusal(request.(*kmsg.ProduceRequest), &kerr.Error{})
			answer.ThrottleMillis = 2000
			return answer, nil, true
		})
		return connect()
	}}
}

func scopedNATS(t *testing.T) scoped {
	b := startNATSWith(t, func(o *server.Options) {
		o.Users = []*server.User{{Username: "app", Password: "pw", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"outbox.event.secret.*"}}}}}
	})
	s, _ := openWith(t, b.Address, nats.SchemeWith(natsclient.UserInfo("app", "pw")))
	return scoped{
		Sink: s, stop: b.Stop, largeBody: "the server takes 1048576", largeHeader: "header size exceeds", throttled: "too many requests",
		forbidden: `Permissions Violation for Publish to "outbox.event.secret.*"`,
		overload: func() sink.Sink {
			return open(t, startNATSWith(t, func(o *server.Options) { o.StreamMaxBufferedMsgs = 1 }).Address)
		},
	}
}

// RabbitMQ and Redis have no error for too many messages: they read more slowly.
func scopedRabbitMQ(t *testing.T) scoped {
	b := startRabbitMQ(t)
	b.control(t, "set_topic_permissions", "guest", "outbox", "^order", ".*")
	s, _ := openWith(t, "amqp://"+b.server+"/wrong?create=true", rabbitmq.SchemeWith(func(c *amqp.Config) { c.Vhost = "/" }))
	return scoped{Sink: s, stop: b.Stop, largeBody: "larger than configured max size 1048576", largeHeader: "takes 131072 (frame_max)", forbidden: "access to topic 'secret.Changed'"}
}

func scopedRedis(t *testing.T) scoped {
	b := startRedisWith(t, "--proto-max-bulk-len", "1mb", "--user", "app", "on", ">pw", "~outbox.event.order", "+@all")
	s, _ := openWith(t, b.Address, redis.SchemeWith(func(o *redisclient.UniversalOptions) {
		o.Username = "app"
		o.Password = "pw"
	}))
	return scoped{Sink: s, stop: b.Stop, largeBody: "takes 1048576 (proto-max-bulk-len)", forbidden: "outbox.event.secret: NOPERM"}
}

// A webhook has only one destination.
func scopedWebhook(t *testing.T) scoped {
	var overloaded atomic.Bool
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch n, _ := io.Copy(io.Discard, r.Body); {
		case overloaded.Load():
			http.Error(w, "two a second", http.StatusTooManyRequests)
		case n > 1<<20:
			http.Error(w, "one MiB at most", http.StatusRequestEntityTooLarge)
		}
	}))
	t.Cleanup(receiver.Close)
	s, err := sink.Parse(receiver.URL, sink.Options{Source: "/outbox/test"})
	must(t, err)
	return scoped{Sink: s, stop: receiver.Close, largeBody: "one MiB at most", throttled: "two a second", overload: func() sink.Sink {
		overloaded.Store(true)
		return s
	}}
}
