package flow

import (
	"encoding/binary"
	"math"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

const ms = time.Millisecond

// These are responses with status 429, without and with Retry-After.
var (
	slowDown    = tooMany(0)
	waitASecond = tooMany(time.Second)
)

// driver operates a [Control] call by call, for examples of single rules. Its clock starts at noon,
// and moves only while it waits.
type driver struct {
	Control
	t      *testing.T
	now    time.Time
	lastID int64
}

// newDriver returns a driver that leaves the ids up to 100 to the test.
func newDriver(t *testing.T) *driver { return &driver{t: t, now: noon, lastID: 100} }

// example runs a subtest with a new driver.
func example(t *testing.T, name string, test func(d *driver)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { test(newDriver(t)) })
}

// event returns an event that is alone in its aggregate.
func event(id int64) Event {
	e := Event{ID: id}
	binary.BigEndian.PutUint64(e.Aggregate[:], uint64(id))
	return e
}

func asRetry(e Event) Event {
	e.Retry = true
	return e
}

func ofType(eventType string, e Event) Event {
	e.Kind.Type = eventType
	return e
}

func (d *driver) newEvent() Event {
	d.lastID++
	return event(d.lastID)
}

func (d *driver) wait(duration time.Duration) { d.now = d.now.Add(duration) }

func (d *driver) status() Status { return d.Status(d.now) }

// awaitPermit waits for as long as waiting would allow more.
func (d *driver) awaitPermit() Permit {
	for range 10 {
		p, later := d.Permit(d.now)
		if later.IsZero() {
			return p
		}
		d.now = later
	}
	d.t.Fatal("got no permit after ten waits, want one at the time that Permit names")
	return None
}

// start waits for a permit, and starts a call.
func (d *driver) start() Call {
	p := d.awaitPermit()
	return d.Start(p, d.now)
}

func (d *driver) startMany(n int) (calls []Call) {
	for range n {
		calls = append(calls, d.start())
	}
	return calls
}

func (d *driver) end(call Call, e Event, o dispatch.Outcome) *dispatch.Outcome {
	return d.Ended(call, e, &o, d.now)
}

// endAll ends each call with o, for a new event.
func (d *driver) endAll(o dispatch.Outcome, calls ...Call) {
	for _, call := range calls {
		d.end(call, d.newEvent(), o)
	}
}

// call makes a call for e that ends with o, and returns the outcome to store.
func (d *driver) call(e Event, o dispatch.Outcome) *dispatch.Outcome { return d.end(d.start(), e, o) }

// calls makes n calls for new events, one after the other.
func (d *driver) calls(n int, o dispatch.Outcome) {
	for range n {
		d.call(d.newEvent(), o)
	}
}

// limitBy429 starts a rate limit. Event 1 is among the refused ones.
func (d *driver) limitBy429() {
	d.call(event(1), slowDown)
	d.calls(maxDebt-1, slowDown)
}

// limitBy503 starts a rate limit, with enough successes to keep the circuit breaker closed.
func (d *driver) limitBy503() {
	for range 3 {
		d.calls(9, overloaded)
		d.calls(1, ok)
	}
	d.calls(3, overloaded)
}

// check compares one observation with its expected value.
func check[T comparable](d *driver, what string, got, want T) {
	d.t.Helper()
	if got != want {
		d.t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

var permitNames = [...]string{None: "None", Any: "Any", Probe: "Probe", Untried: "Untried", Newest: "Newest"}

// wantPermit checks the current permit, and how long it lasts. Zero means that it has no end.
func (d *driver) wantPermit(when string, want Permit, lasts time.Duration) {
	d.t.Helper()
	p, later := d.Permit(d.now)
	if later.IsZero() {
		later = d.now
	}
	check(d, "the permit "+when, permitNames[p], permitNames[want])
	check(d, "the wait "+when, later.Sub(d.now).Round(time.Microsecond), lasts)
}

// wantNextPermit checks the permit that follows any wait.
func (d *driver) wantNextPermit(when string, want Permit) {
	d.t.Helper()
	p := d.awaitPermit()
	check(d, "the next permit "+when, permitNames[p], permitNames[want])
}

func (d *driver) wantRate(when string, want float64) {
	d.t.Helper()
	check(d, "calls a second "+when, math.Round(d.status().Rate*100)/100, want)
}

// wantStored checks an outcome to store against its description.
func (d *driver) wantStored(what string, o *dispatch.Outcome, want string) {
	d.t.Helper()
	var got string
	switch {
	case o == nil:
		got = "requeued"
	case o.Kind == dispatch.Dead:
		got = "dead"
	case o.Kind != dispatch.Retry:
		got = "no failure"
	case o.Free:
		got = "free retry in " + o.Delay.String()
	default:
		got = "counted retry in " + o.Delay.String()
	}
	check(d, what, got, want)
}
