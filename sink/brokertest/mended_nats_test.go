package brokertest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

func TestOutagesMendedNATSPermission(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	for _, c := range []permissionCase{
		{"sender", "outbox.event.>", `Publish to "outbox.event.order.*"`},
		{"sender", "_INBOX.>", "subscribe to _INBOX.>"},
		{"inbox", "_INBOX.>", "subscribe to _INBOX.>"},
		{"inbox", "$JS.API.>", `Publish to "$JS.API.`},
		{"inbox", "$JS.API.CONSUMER.MSG.NEXT.>", `Publish to "$JS.API.CONSUMER.MSG.NEXT`},
		{"inbox", "$JS.ACK.>", `Publish to "$JS.ACK`},
	} {
		t.Run(c.user+" "+c.lacks, func(t *testing.T) {
			t.Parallel()
			var initial *server.Options
			b := startNATSWith(t, func(o *server.Options) { initial = o.Clone() })
			b.Allow(t, "*")
			deny := func(subjects ...string) {
				denied := &server.SubjectPermission{Deny: subjects}
				limits := map[string]*server.Permissions{c.user: {Publish: denied, Subscribe: denied}}
				opts := initial.Clone()
				for _, user := range []string{"sender", "inbox"} {
					opts.Users = append(opts.Users, &server.User{Username: user, Password: "secret", Permissions: limits[user]})
				}
				must(t, b.nats.ReloadOptions(opts))
			}
			address := func(user string) string { return "nats://" + user + ":secret@" + b.server + "?group=billing" }
			c.grantTwice(t, address, func() { deny(c.lacks) }, func() { deny() })
		})
	}
}

// The server reports a deletion only to an open pull request. An inbox with full buffers has none.
// An operator, or another replica, may create the consumer again before the inbox does.
func TestOutagesMendedNATSDestination(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	for _, deleted := range []string{"stream", "consumer"} {
		for _, creator := range []string{"inbox", "operator"} {
			for _, backlog := range []int{0, 1, 2500} {
				t.Run(fmt.Sprintf("%s by %s behind %d", deleted, creator, backlog), func(t *testing.T) {
					t.Parallel()
					recreateInNATS(t, deleted == "stream", creator == "operator", backlog)
				})
			}
		}
	}
}

func recreateInNATS(t *testing.T, wholeStream, createConsumer bool, backlog int) {
	b := startNATS(t)
	open(t, b.Address).(sink.Closer).Close() // this stream allows batches, unlike the next one
	js := jetStream(t, b.server)
	r := openRoute(t, "nats://"+b.server, "nats://"+b.server+"?group=billing")
	r.wantFlow(t)
	consumer, err := js.Consumer(t.Context(), "OUTBOX", "billing")
	must(t, err)
	release := func() {}
	if backlog > 0 {
		release = r.holdInbox(t, backlog)
	}

	lost := 0
	if wholeStream {
		lost = r.sent
		must(t, js.DeleteStream(t.Context(), "OUTBOX"))
		wantError(t, r.try(t, routeBatch), "no stream takes the subject")
		b.Allow(t, "*")
	} else {
		must(t, js.DeleteConsumer(t.Context(), "OUTBOX", "billing"))
	}
	if createConsumer {
		_, err := js.CreateOrUpdateConsumer(t.Context(), "OUTBOX", consumer.CachedInfo().Config)
		must(t, err)
	}
	r.send(t, 3*routeBatch)
	release()
	pgtest.Eventually(t, func() error {
		r.inbox.mu.Lock()
		defer r.inbox.mu.Unlock()
		for _, e := range r.events[lost:r.sent] {
			if !r.inbox.ids[e.PublicID.String()] {
				return fmt.Errorf("event %d of %d is missing: %v", e.ID, r.sent, r.inbox.log.warnings(time.Time{}))
			}
		}
		return nil
	})
	r.inbox.checkOrder(t)
}

// The consumer is deleted while a slow network delays the inbox's next pull request.
func TestOutagesMendedNATSBetweenPulls(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	for _, change := range []string{"consumer deleted", "stream replaced"} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			deleteBetweenPulls(t, change == "stream replaced")
		})
	}
}

func deleteBetweenPulls(t *testing.T, replaceStream bool) {
	b := startNATS(t)
	direct := b.Address
	proxy := b.Behind(t)
	r := openRoute(t, direct, b.Address+"&group=billing")
	r.wantFlow(t)
	js := jetStream(t, b.server)
	awaitNone := func(count func(*jetstream.ConsumerInfo) int) {
		pgtest.Eventually(t, func() error {
			consumer, err := js.Consumer(t.Context(), "OUTBOX", "billing")
			if err == nil && count(consumer.CachedInfo()) > 0 {
				err = fmt.Errorf("the consumer is busy: %+v", consumer.CachedInfo())
			}
			return err
		})
	}
	awaitNone(func(info *jetstream.ConsumerInfo) int { return info.NumAckPending })
	proxy.Blackhole()
	awaitNone(func(info *jetstream.ConsumerInfo) int { return info.NumWaiting })
	old, err := js.Consumer(t.Context(), "OUTBOX", "billing")
	must(t, err)
	must(t, js.DeleteConsumer(t.Context(), "OUTBOX", "billing"))
	if replaceStream { // its sequence starts again, so new messages look like redeliveries
		must(t, js.DeleteStream(t.Context(), "OUTBOX"))
		b.Allow(t, "*")
		_, err := js.CreateOrUpdateConsumer(t.Context(), "OUTBOX", old.CachedInfo().Config)
		must(t, err)
	}
	proxy.Heal()
	r.wantFlow(t)
}

// The client also tries the addresses that a server advertises. Their errors must not hide why the
// URL's own server fails.
func TestOutagesMendedNATSAdvertised(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	wrong := fmt.Sprint("127.0.0.1:", freePort(t))
	cluster := server.ClusterOpts{Name: "test", Host: "127.0.0.1", Port: server.RANDOM_PORT}
	other := startNATSWith(t, func(o *server.Options) {
		o.JetStream = false
		o.Cluster = cluster
		o.ClientAdvertise = wrong
	})
	member := startNATSWith(t, func(o *server.Options) {
		o.JetStream = false
		o.Cluster = cluster
		o.Routes = server.RoutesFromStr("nats://" + other.nats.ClusterAddr().String())
	})
	conn := jetStream(t, member.server).Conn()
	pgtest.Eventually(t, func() error {
		if known := conn.DiscoveredServers(); len(known) != 1 {
			return fmt.Errorf("the cluster advertises %v", known)
		}
		return nil
	})
	conn.Close()
	s := openUnchecked(t, "nats://outbox:secret@"+member.server)
	awaitCauses := func(want ...string) (said string) {
		pgtest.Eventually(t, func() error {
			said = fmt.Sprint(s.Handle(t.Context(), newEvent("order")))
			for _, cause := range want {
				if !strings.Contains(said, cause) {
					return fmt.Errorf("got %s, want %q", said, want)
				}
			}
			return nil
		})
		return said
	}
	member.Stop()
	member.Password = "another"
	member.Start()
	awaitCauses("refuses the login", wrong)
	member.Stop()
	said := awaitCauses("dial tcp "+member.server, wrong)
	if strings.Contains(said, "login") {
		t.Errorf("a stopped server is reported as: %s", said)
	}
}

// A gap in the stream's sequence is a loss only if the inbox reads all of the stream's subjects.
func TestOutagesMendedNATSGap(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	for name, c := range map[string]struct {
		path, nextGroup string
		keeps           int64
		arrive, errors  int
	}{
		"dropped unread": {"", "billing", 4, 4, 1},
		"dropped read":   {"", "billing", 10, 10, 0},
		"a new group":    {"", "new", 4, 4, 0},
		"other subjects": {"/outbox.event.order.*", "billing", 10, 5, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := startNATS(t)
			config := jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.event.*.*"}, MaxMsgs: c.keeps}
			_, err := jetStream(t, b.server).CreateStream(t.Context(), config)
			must(t, err)
			s := open(t, b.Address)
			address := "nats://" + b.server + c.path + "?group="
			sendUntilTaken(t, s, newEvent("order"))
			first := receive(t, address+"billing")
			first.await(t, 1)
			first.end()
			sendUntilTaken(t, s, numbered(10, 1, "order", "cart")...)
			second := receive(t, address+c.nextGroup)
			second.await(t, c.arrive)
			if n := second.log.count("entries_missed"); n != c.errors {
				t.Errorf("entries_missed was logged %d times, want %d", n, c.errors)
			}
		})
	}
}
