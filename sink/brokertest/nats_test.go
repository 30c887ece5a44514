package brokertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/nats"
)

func jetStream(t *testing.T, address string) jetstream.JetStream {
	t.Helper()
	conn, err := natsclient.Connect(address, natsclient.Timeout(time.Minute))
	must(t, err)
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	must(t, err)
	return js
}

// The server starts after the sink. A placeholder forms only part of a subject token.
func TestNATSCreatesItsStreamLater(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	b.Stop()
	address := "nats://" + b.server + "/app.{aggregate_type}-events"
	s := openUnchecked(t, address+"?create=true")
	b.Start()
	sendUntilTaken(t, s, numbered(10, 2, "order")...)
	receive(t, address).await(t, 10)
}

// lateDialer reports each failure on failed, and returns it only after release is closed.
type lateDialer struct{ failed, release chan struct{} }

func (d lateDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	if err != nil {
		select {
		case d.failed <- struct{}{}:
		case <-d.release:
		}
		<-d.release
	}
	return conn, err
}

func TestNATSCheckIgnoresAnEarlierAttempt(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	dialer := lateDialer{failed: make(chan struct{}), release: make(chan struct{})}
	s, _ := openWith(t, b.Address, nats.SchemeWith(natsclient.SetCustomDialer(dialer)))
	b.Stop()
	<-dialer.failed
	b.Start()
	// Check gives no signal when it begins to wait. It must also succeed if the release comes first.
	time.AfterFunc(50*time.Millisecond, func() { close(dialer.release) })
	must(t, s.(sink.Checker).Check(t.Context()))
}

func TestNATSToken(t *testing.T) {
	t.Parallel()
	b := startNATSWith(t, func(o *server.Options) { o.Authorization = "t0ken" })
	file := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(file, []byte("t0ken\n"), 0o600))
	for _, address := range []string{"nats://t0ken@" + b.server + "?create=true", b.Address + "&password-file=" + file} {
		sendUntilTaken(t, openUnchecked(t, address), newEvent("order"))
	}
}

func TestNATSWorkQueue(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	stream, err := jetStream(t, b.server).CreateStream(t.Context(), jetstream.StreamConfig{Name: "WORK", Subjects: []string{"outbox.>"}, Retention: jetstream.WorkQueuePolicy})
	must(t, err)
	sendUntilTaken(t, open(t, b.Address), numbered(100, 10, "order")...)
	receive(t, b.Address).await(t, 100)
	pgtest.Eventually(t, func() error {
		info, err := stream.Info(t.Context())
		if err == nil && info.State.Msgs > 0 {
			err = fmt.Errorf("%d messages are not acknowledged", info.State.Msgs)
		}
		return err
	})
}

// The server rejects one message of a JetStream batch. All others must arrive.
func TestNATSRefusalInsideOfABatch(t *testing.T) {
	t.Parallel()
	large := newEvent("order")
	large.Metadata.CorrelationID = strings.Repeat("x", 70_000)
	for name, c := range map[string]struct {
		bad *event.Event
		at  int
	}{
		"forbidden in the middle": {newEvent("secret"), 150}, "forbidden at the end": {newEvent("secret"), 290}, "too large": {large, 150},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := startNATSWith(t, func(o *server.Options) {
				o.NoAuthUser = "app"
				o.Users = []*server.User{{Username: "app", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{"outbox.event.secret.*"}}}}}
			})
			s := open(t, b.Address)
			events := numbered(300, 2, "order")
			repeatUntilBatched(t, b, s, events[:10])
			for i, err := range sendAll(t, s, slices.Insert(slices.Clone(events[10:]), c.at, c.bad)...) {
				if (err != nil) != (i == c.at) {
					t.Fatalf("event %d, with the bad one at %d: %v", i, c.at, err)
				}
			}
			checkArrived(t, b.Read(t), len(events))
		})
	}
}

// repeatUntilBatched resends events until the sink sends them as a JetStream batch, which a new
// sink does not do. Afterwards the stream holds only the last round.
func repeatUntilBatched(t *testing.T, b *Broker, s sink.Sink, events []*event.Event) {
	t.Helper()
	js := jetStream(t, b.server)
	sent, err := js.Conn().SubscribeSync("outbox.event.order.*")
	must(t, errors.Join(err, js.Conn().FlushTimeout(time.Minute)))
	stream, err := js.Stream(t.Context(), "OUTBOX")
	must(t, err)
	pgtest.Eventually(t, func() error {
		must(t, stream.Purge(t.Context()))
		for _, e := range events {
			e.PublicID = uuid.New() // a repeat would end the batch
		}
		sendUntilTaken(t, s, events...)
		for range events {
			m, err := sent.NextMsg(time.Minute)
			must(t, err)
			if strings.HasSuffix(m.Reply, ".$FI") { // "fast ingest"
				return sent.Unsubscribe()
			}
		}
		return errors.New("the sink sends each event by itself")
	})
}

func TestNATSOwnStreamHasOtherSubjects(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	open(t, b.Address)
	for _, dryRun := range []bool{true, false} {
		s, err := sink.Parse("nats://"+b.server+"/mail.{type}?create=true", sink.Options{Source: "/outbox/test", Schemes: schemes, DryRun: dryRun})
		must(t, err)
		t.Cleanup(s.(sink.Closer).Close)
		wantError(t, s.(sink.Checker).Check(t.Context()), "add mail.* to its subjects")
	}
}

// A plain subscriber, such as `nats sub`, prevents the server from reporting a missing stream.
func TestNATSSubscriberHidesAMissingStream(t *testing.T) {
	tier.In(t, tier.Slow, tier.Race, tier.Brokers)
	t.Parallel()
	b := startNATS(t)
	b.Allow(t, "order")
	conn := jetStream(t, b.server).Conn()
	seen, err := conn.SubscribeSync("outbox.event.cart.*")
	must(t, errors.Join(err, conn.FlushTimeout(time.Minute)))
	s := open(t, "nats://"+b.server)
	for range 3 {
		errs := sendAll(t, s, newEvent("cart"), newEvent("order"))
		wantError(t, errs[0], "no stream takes")
		if dispatch.ScopeOf(errs[0]) != dispatch.ScopeDestination || errs[1] != nil {
			t.Fatalf("the failure does not keep to its subject: %v", errs)
		}
	}
	must(t, conn.FlushTimeout(time.Minute))
	if n, _, err := seen.Pending(); n != 1 {
		t.Errorf("%d messages have waited for an answer, %v", n, err)
	}
	b.Allow(t, "order", "cart")
	sendUntilTaken(t, s, newEvent("cart"))
}

// The user may publish, but may not subscribe to the acknowledgements until the rule is changed.
func TestNATSForbiddenAnswers(t *testing.T) {
	t.Parallel()
	var options *server.Options
	b := startNATSWith(t, func(o *server.Options) {
		o.NoAuthUser = "operator"
		o.Users = []*server.User{
			{Username: "operator"},
			{Username: "app", Password: "pw", Permissions: &server.Permissions{Subscribe: &server.SubjectPermission{Allow: []string{"app.>"}}}},
		}
		options = o.Clone()
	})
	b.Allow(t, "order")
	s := openUnchecked(t, "nats://app:pw@"+b.server)
	e := newEvent("order")
	pgtest.Eventually(t, func() error {
		briefly, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond) // no answer comes
		defer cancel()
		if err := s.(sink.Checker).Check(briefly); !strings.Contains(fmt.Sprint(err), `Subscription to "_INBOX.`) {
			return fmt.Errorf("the check says: %v", err)
		}
		return nil
	})
	wantError(t, s.Handle(t.Context(), e), `Subscription to "_INBOX.`)
	options.Users[1].Permissions = nil
	must(t, b.nats.ReloadOptions(options))
	sendUntilTaken(t, s, e)
}

// The connection can be back by the time that the sink explains why a publish has failed.
func TestNATSExplainsAShortReconnect(t *testing.T) {
	t.Parallel()
	connected := make(chan *natsclient.Conn, 1)
	scheme := nats.SchemeWith(natsclient.ConnectHandler(func(c *natsclient.Conn) { connected <- c }))
	s, _ := openWith(t, startNATS(t).Address, scheme)
	conn := <-connected
	must(t, s.(sink.Checker).Check(t.Context()))
	e := newEvent("order")
	for range 100 {
		must(t, conn.ForceReconnect())
		briefly, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		for !conn.IsConnected() && briefly.Err() == nil {
			err := s.Handle(briefly, e)
			if errors.Is(err, natsclient.ErrReconnectBufExceeded) || errors.Is(err, natsclient.ErrDisconnected) {
				t.Errorf("the error does not say why the connection was lost: %v", err)
			}
		}
		cancel()
	}
}

// NATS 2.12 does not know the field allow_batched. Here the field gets a name that no server knows.
func TestNATSCreatesItsStreamWithoutOptionalSettings(t *testing.T) {
	t.Parallel()
	old := nats.SchemeWith(natsclient.SetCustomDialer(rewriter{strings.NewReplacer("allow_batched", "allow_unknown")}))
	for limit, want := range map[time.Duration]time.Duration{0: 10 * time.Minute, time.Minute: time.Minute} {
		b := startNATSWith(t, func(o *server.Options) { o.JetStreamLimits.Duplicates = limit })
		s, _ := openWith(t, b.Address, old)
		must(t, s.(sink.Checker).Check(t.Context()))
		must(t, s.Handle(t.Context(), newEvent("order")))
		stream, err := jetStream(t, b.server).Stream(t.Context(), "OUTBOX")
		must(t, err)
		if got := stream.CachedInfo().Config.Duplicates; got != want {
			t.Errorf("with the limit %s, the duplicate window is %s, want %s", limit, got, want)
		}
	}
}

// A server before NATS 2.11 ignores priority groups. Here the request has none.
func TestNATSInboxWithoutPriorityGroups(t *testing.T) {
	t.Parallel()
	var blanks []string
	for _, field := range []string{`,"priority_policy":"pinned_client"`, `,"priority_timeout":6000000000`, `,"priority_groups":["replicas"]`} {
		blanks = append(blanks, field, strings.Repeat(" ", len(field)))
	}
	old := nats.SchemeWith(natsclient.SetCustomDialer(rewriter{strings.NewReplacer(blanks...)}))
	b := startNATS(t)
	sendUntilTaken(t, open(t, b.Address), numbered(10, 1, "order")...)
	before := receiveWith(t, b.Address+"&group=billing", old)
	before.await(t, 10)
	before.end()
	consumer, err := jetStream(t, b.server).Consumer(t.Context(), "OUTBOX", "billing")
	must(t, err)
	if groups := consumer.CachedInfo().Config.PriorityGroups; len(groups) > 0 {
		t.Errorf("the consumer has the priority groups %q", groups)
	}
	upgraded := receive(t, b.Address+"&group=billing")
	sendUntilTaken(t, open(t, b.Address), newEvent("order"))
	upgraded.await(t, 1)
}
