package peers

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

var (
	rounds = flag.Int("rounds", 1, "how often every peer is measured, taking turns")
	length = flag.Duration("for", 10*time.Second, "how long one round measures, unless it drains a backlog")
)

// handler is called by a consumer for event n, at the moment that its workload specifies.
type handler func(n int)

// system adapts a library that delivers events from a transaction to a handler. Each system has its
// own database.
type system interface {
	// publish adds an event to the transaction.
	publish(ctx context.Context, tx pgx.Tx, n int) error
	// publishMany adds events to the transaction with the library's bulk API.
	publishMany(ctx context.Context, tx pgx.Tx, events []int) error
	// start runs a consumer with handle, until stop has returned.
	start(ctx context.Context, handle handler) (stop func() error, err error)
	// anyPending returns a cheap query that reports whether any event has no stored outcome yet.
	anyPending() string
	// close releases the system's resources. The consumer must be stopped first.
	close()
}

// candidate is a system with its settings.
type candidate struct {
	peer, settings string
	// groups each get every event. See setup.groups.
	groups []string
	open   opener
	scene  scene
}

// scene describes the conditions of a benchmark under load. The zero value means one consumer
// process, tiny events, no network delay, an empty table, and no rollbacks.
type scene struct {
	work      workload
	types     int           // the number of event types, each with its own subscriber; 0 means one
	poolSize  int32         // the size of the service's pool; 0 means servicePool
	tracked   bool          // The server counts the consumers' statements.
	replicas  int           // the number of consumer processes in each group; 0 means one
	roundTrip time.Duration // the added delay between the consumer and the database
	worn      bool          // The table has dead letters, and some transactions roll back.
	batched   bool          // The event and its COMMIT share a round trip. See [queuer].
	metered   bool          // A proxy counts the consumers' traffic. It excludes roundTrip.
	paused    bool          // All events are for one subscriber of Outbox, which is paused.
	fanOut    bool          // There is only one event type, and every subscriber gets every event.
	oneBusy   bool          // All events are for the first subscriber.
	guest     *guestCase    // If not nil, a service that answers requests embeds the consumer.
}

// in returns a copy of c with the scene s and a new name for its settings.
func (c candidate) in(settings string, s scene) candidate {
	c.settings = settings
	c.scene = s
	return c
}

// setupAt returns the candidate's setup for a database that is not migrated yet.
func (c candidate) setupAt(address string) setup {
	return setup{address: address, work: c.scene.work, types: max(1, c.scene.types), poolSize: cmp.Or(c.scene.poolSize, servicePool), groups: c.groups, fanOut: c.scene.fanOut, oneBusy: c.scene.oneBusy, begin: func() {}}
}

// queuer is a system that can add an event to a batch of statements.
type queuer interface {
	queue(ctx context.Context, batch *pgx.Batch, n int) error
}

// opener opens a system. Unless at.migrated is set, it runs the library's own migrations.
type opener func(ctx context.Context, at setup) (system, error)

// candidates returns the candidates for every benchmark with a single consumer.
func candidates() []candidate { return []candidate{loneSubscriber, tunedRiver, tunedWatermill} }

var (
	loneSubscriber   = candidate{peer: "outbox", settings: "defaults", groups: unnamed, open: openOutbox}
	defaultRiver     = candidate{peer: "river", settings: "defaults", groups: unnamed, open: riverDefaults.open}
	defaultWatermill = candidate{peer: "watermill-sql", settings: "defaults", groups: unnamed, open: watermillDefaults.open}
	tunedRiver       = candidate{peer: "river", settings: "tuned", groups: unnamed, open: riverTuned.open}
	tunedWatermill   = candidate{peer: "watermill-sql", settings: "tuned", groups: unnamed, open: watermillTuned.open}
	namedGroup       = candidate{peer: "outbox", settings: "named-group", groups: groupNames(1), open: openOutbox}
	threeGroups      = []candidate{
		{peer: "outbox", settings: "three-groups", groups: groupNames(3), open: openOutbox},
		{peer: "watermill-sql", settings: "three-groups", groups: groupNames(3), open: watermillTuned.open},
	}
	plainTable = candidate{peer: "bare", settings: "indexes", groups: unnamed, open: openBare}
)

// farTrip is the round trip to a distant database.
const farTrip = 2 * time.Millisecond

// The candidates in other scenes.
var (
	besideDeadLetters = loneSubscriber.in("dead-letters", scene{worn: true})
	threeReplicas     = namedGroup.in("three-replicas", scene{replicas: 3})
	farAway           = []candidate{
		loneSubscriber.in("far", scene{roundTrip: farTrip}),
		tunedRiver.in("far", scene{roundTrip: farTrip}),
		tunedWatermill.in("far", scene{roundTrip: farTrip}),
	}
	batched = []candidate{
		loneSubscriber.in("batched", scene{batched: true}),
		plainTable.in("batched", scene{batched: true}),
	}
)

// everySystem returns one candidate for each combination of library and settings.
func everySystem() []candidate {
	return append(slices.Concat(candidates(), threeGroups), plainTable, namedGroup, defaultRiver, defaultWatermill)
}

func everyScene() []candidate {
	return append(slices.Concat(farAway, batched, typedNear, typedFar, txNear, txFar, fleets(2, 2)),
		besideDeadLetters, besideSlow, threeReplicas, floorOf(typedNear[0], floorBatch))
}

// startEach starts a consumer for each name of a group or topic.
func startEach(names []string, start func(name string) (stop func() error, err error)) (stop func() error, err error) {
	stop = func() error { return nil }
	for _, name := range names {
		earlier := stop
		this, err := start(name)
		if err != nil {
			return nil, errors.Join(err, earlier())
		}
		stop = func() error { return errors.Join(this(), earlier()) }
	}
	return stop, nil
}

func (c candidate) String() string { return fmt.Sprintf("peer=%s/settings=%s", c.peer, c.settings) }

// takeTurns measures every candidate, round by round. A sub-benchmark is one measurement of one
// candidate.
func takeTurns(b *testing.B, all []candidate, measure func(b *testing.B, c candidate)) {
	warmServer(b)
	for round := range *rounds {
		first := round % len(all) // Rotate, so that the order favours no candidate.
		for _, c := range slices.Concat(all[first:], all[:first]) {
			b.Run(fmt.Sprintf("round=%d/%s", round+1, c), func(b *testing.B) {
				for b.Loop() {
					measure(b, c)
				}
			})
		}
	}
}

// unnamed is a library's default group.
var unnamed = []string{""}

func groupNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("g", i))
	}
	return names
}
