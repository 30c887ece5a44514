package brokertest

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

// The tests TestOutagesMended… share one rule. Whatever an operator repairs at the broker takes
// effect without a restart, no event is lost, and until then the errors name the cause.

// route is a sink and an inbox that keep running while an operator changes the broker.
type route struct {
	sink   sink.Sink
	inbox  *receiver
	events []*event.Event
	sent   int
}

// routeBatch is enough events of each aggregate for a JetStream batch.
const routeBatch = 10

func openRoute(t *testing.T, sender, inbox string) *route {
	t.Helper()
	return &route{sink: openUnchecked(t, sender), inbox: receive(t, inbox), events: numbered(5000, 2, "order")}
}

// send repeats the next n events until the broker has them. No failure may use an attempt.
func (r *route) send(t *testing.T, n int) {
	t.Helper()
	pgtest.Eventually(t, func() error { return r.try(t, n) })
}

func (r *route) try(t *testing.T, n int) error {
	t.Helper()
	err := cmp.Or(sendAll(t, r.sink, r.events[r.sent:r.sent+n]...)...)
	if err == nil {
		r.sent += n
	} else if dispatch.ScopeOf(err) == dispatch.ScopeEvent {
		t.Fatalf("the event is blamed: %v", err)
	}
	return err
}

// wantFlow sends more events, and expects all so far in the inbox, in order.
func (r *route) wantFlow(t *testing.T) {
	t.Helper()
	r.send(t, routeBatch)
	r.inbox.await(t, r.sent)
	r.inbox.checkOrder(t)
}

// holdInbox makes the inbox's store fail, and sends n events. The inbox is left with a batch that
// it has not acknowledged.
func (r *route) holdInbox(t *testing.T, n int) (release func()) {
	t.Helper()
	r.inbox.refuse()
	r.send(t, n)
	r.inbox.log.await(t, "store_failed")
	return func() {
		r.inbox.mu.Lock()
		defer r.inbox.mu.Unlock()
		r.inbox.refusing = false
	}
}

// awaitCause waits for a warning after since whose error contains cause.
func (r *route) awaitCause(t *testing.T, since time.Time, cause string) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		if said := fmt.Sprint(r.inbox.log.warnings(since)); !strings.Contains(said, cause) {
			return fmt.Errorf("the inbox's log lacks %q: %s", cause, said)
		}
		return nil
	})
}

// permissionCase is a permission that one user lacks, with the text by which errors name it.
type permissionCase struct{ user, lacks, cause string }

// grantTwice starts without a permission, grants it, revokes it and grants it again.
func (c permissionCase) grantTwice(t *testing.T, address func(user string) string, revoke, grant func()) {
	var r *route
	for range 2 {
		since := time.Now()
		revoke()
		if r == nil {
			r = openRoute(t, address("sender"), address("inbox"))
		}
		if c.user == "sender" {
			pgtest.Eventually(t, func() error {
				err := r.try(t, 1)
				if err == nil || !strings.Contains(err.Error(), c.cause) {
					return fmt.Errorf("got %v, want %q", err, c.cause)
				}
				return nil
			})
		} else {
			r.send(t, routeBatch)
			r.awaitCause(t, since, c.cause)
		}
		grant()
		r.wantFlow(t)
	}
}

func TestOutagesMendedRestart(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	for _, name := range []string{"nats", "redis"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := Brokers[name](t)
			b.Stop()
			b.Password = "secret"
			b.Start()
			restartUnderRoute(t, strings.Replace(b.Address, "://", "://outbox:secret@", 1), b.Stop, b.Start)
		})
	}
}

// restartUnderRoute restarts a broker that requires a login. No error may blame the login.
func restartUnderRoute(t *testing.T, address string, stop, start func()) {
	r := openRoute(t, address, address)
	r.wantFlow(t)
	stop()
	errs := []error{r.try(t, 1)}
	r.inbox.log.await(t, "broker_away")
	start()
	pgtest.Eventually(t, func() error {
		err := r.try(t, 1)
		errs = append(errs, err)
		return err
	})
	r.wantFlow(t)
	said := strings.ToLower(fmt.Sprint(errs, r.inbox.log.warnings(time.Time{})))
	for _, word := range []string{"login", "pass", "auth", "access"} {
		if strings.Contains(said, word) {
			t.Errorf("the errors say %q: %s", word, said)
		}
	}
}
