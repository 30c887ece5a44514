package peers

import (
	"flag"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// The sizes of a guest's backlog, in events.
const (
	// guestBacklog outlasts a measurement at 1,000 calls a second for each subscriber.
	guestBacklog = 5000
	// memoryBacklog has 120 MB of data, more than a small container could hold.
	memoryBacklog = 80_000
)

// guestCase describes a service that embeds a consumer, and shares its pool with it.
type guestCase struct {
	name     string
	handlers []guestHandler // one for each subscriber
	// ownTypes gives each subscriber its own event type, and makes the backlog memoryBacklog.
	// Otherwise every subscriber gets every event of guestBacklog.
	ownTypes     bool
	clients      int           // the number of the service's own clients that overload the pool
	clientsDelay time.Duration // when those clients begin
	requestRate  int           // the measured requests a second, if not usualRequestRate
}

// guestHandler has the durations of a handler's steps. A sleep stands for the call of an API.
type guestHandler struct {
	apiBefore, query, apiAfter time.Duration
	// kind, if not empty, is the prefix of a further unit that counts the calls of this kind alone.
	kind string
}

func (h guestHandler) times(subscribers int) []guestHandler {
	return slices.Repeat([]guestHandler{h}, subscribers)
}

// slowQuery lets a pool of four run 200 queries a second.
const slowQuery = 20 * time.Millisecond

var guestCases = []guestCase{
	{name: "queries", handlers: guestHandler{query: slowQuery}.times(10)},
	{name: "requests", handlers: guestHandler{query: slowQuery}.times(10), requestRate: 150},
	{name: "single", handlers: guestHandler{query: slowQuery}.times(1)},
	{name: "quick", handlers: guestHandler{query: 2 * time.Millisecond}.times(3)},
	{name: "api", handlers: guestHandler{apiBefore: slowCall}.times(10)},
	{name: "memory", handlers: guestHandler{apiBefore: time.Second}.times(20), ownTypes: true},
	{name: "query-first", handlers: guestHandler{query: 2 * time.Millisecond, apiAfter: slowCall}.times(10)},
	{name: "api-first", handlers: guestHandler{apiBefore: slowCall, query: 5 * time.Millisecond}.times(10)},
	{name: "busy-api", handlers: guestHandler{apiBefore: slowCall}.times(10), clients: 40},
	{name: "late-api", handlers: guestHandler{apiBefore: slowCall}.times(10), clients: 40, clientsDelay: time.Second},
	{name: "busy-queries", handlers: guestHandler{query: slowQuery}.times(10), clients: 40},
	{name: "mixed", handlers: slices.Concat(
		guestHandler{query: slowQuery, kind: "query-"}.times(5),
		guestHandler{apiBefore: slowCall, kind: "api-"}.times(5),
	)},
}

// candidates returns Outbox and River with their default settings.
func (g guestCase) candidates() []candidate {
	s := scene{work: typed, types: len(g.handlers), poolSize: 4, fanOut: !g.ownTypes, guest: &g}
	return []candidate{namedGroup.in(g.name, s), defaultRiver.in(g.name, s)}
}

// backlog returns the number of waiting events, and how many of them each subscriber gets.
func (g guestCase) backlog() (events, each int) {
	if g.ownTypes {
		return memoryBacklog, memoryBacklog / len(g.handlers)
	}
	return guestBacklog, guestBacklog
}

func guestNamed(name string) guestCase {
	return guestCases[slices.IndexFunc(guestCases, func(g guestCase) bool { return g.name == name })]
}

func everyGuest() (all []candidate) {
	for _, g := range guestCases {
		all = append(all, g.candidates()...)
	}
	return all
}

// BenchmarkGuest measures a service's requests while its consumer drains a backlog. It ignores
// -for, because a shorter round would have too few requests for a p99.
func BenchmarkGuest(b *testing.B) {
	for _, g := range guestCases {
		b.Run(g.name, func(b *testing.B) { takeTurns(b, g.candidates(), reportGuest) })
	}
}

func reportGuest(b *testing.B, c candidate) { measureGuest(b, c).report(b) }

// measureGuest publishes the backlog, and then runs the service in a process of its own.
func measureGuest(tb testing.TB, c candidate) (f figures) {
	tb.Helper()
	db := newBenchDB(tb, c)
	events, _ := c.scene.guest.backlog()
	db.preload(tb, events)
	profile := flag.Lookup("test.cpuprofile").Value.String()
	p := startProcess(tb, c, c.groups[0], db.url, profile)
	err := p.answers.Decode(&f)
	if err != nil {
		tb.Fatalf("read the service's figures: %v", err)
	}
	return f
}

// TestGuest checks that each library calls both kinds of handlers, and that the queries go through
// the pool of four.
func TestGuest(t *testing.T) {
	tier.In(t, tier.Peers)
	t.Parallel()
	const poolLimit = float64(4 * time.Second / slowQuery)
	for _, c := range guestNamed("mixed").candidates() {
		t.Run(c.String(), func(t *testing.T) {
			f := measureGuest(t, c)
			queries := f["query-calls/s"]
			if queries == 0 || queries > poolLimit+1 || f["api-calls/s"] == 0 || f["p99-us"] == 0 {
				t.Errorf("got %v, want a p99, calls of both kinds, and at most %v queries a second", f, poolLimit)
			}
		})
	}
}
