package peers

import (
	"flag"
	"slices"
	"testing"
	"time"
)

var (
	fleetGroups   = flag.Int("groups", 10, "the number of groups in Fleet")
	fleetReplicas = flag.Int("replicas", 3, "the number of processes in each group of Fleet")
	fleetOffered  = flag.Int("offered", 1000, "the events a second that overload Fleet; 0 skips that phase")
)

const (
	// idleAfter is the time allowed for a consumer to become idle. idleFor is the time measured.
	idleAfter = 2 * time.Second
	idleFor   = 5 * time.Second
	// fleetRest is how long Outbox rests after a load, before it counts as idle.
	fleetRest = 18 * time.Second
)

// fleets returns the candidates with many processes. All have their default settings: thirty
// consumers that poll every millisecond would leave the server no time for events.
func fleets(groups, replicas int) []candidate {
	all := []candidate{loneSubscriber, defaultRiver, defaultWatermill}
	for i, c := range all {
		c.groups = groupNames(groups)
		all[i] = c.in("fleet", scene{work: typed, replicas: replicas, tracked: true})
	}
	return all
}

// BenchmarkFleet measures many groups of several replicas. See the package documentation.
func BenchmarkFleet(b *testing.B) {
	if *fleetGroups < 1 || *fleetReplicas < 1 {
		b.Fatal("-groups and -replicas must be at least 1")
	}
	takeTurns(b, fleets(*fleetGroups, *fleetReplicas), measureFleet)
}

func measureFleet(b *testing.B, c candidate) {
	l := newLoad(b, c, steadyPublishers)
	time.Sleep(idleAfter) // The replicas share out their work.
	f := l.publishSteadily(b, everydayRate, *length)
	if c.peer == "outbox" {
		time.Sleep(fleetRest)
	} else {
		time.Sleep(idleAfter) // Their pools keep idle connections for half an hour anyway.
	}
	f.add("idle-", l.idle(b, max(idleFor, *length)))
	if *fleetOffered > 0 {
		f.add("overload-", l.overload(b, *fleetOffered, *length))
	}
	f.report(b)
}

// idle returns the consumers' costs while nothing is published.
func (l *load) idle(tb testing.TB, length time.Duration) figures {
	tb.Helper()
	costs := l.meter(tb)
	time.Sleep(length)
	return costs(0)
}

// overload tries to publish at rate. The figure events/s counts the events that the average group
// handled meanwhile, so neither a slow publisher nor a growing backlog can raise it.
func (l *load) overload(tb testing.TB, rate int, length time.Duration) figures {
	tb.Helper()
	events, f := l.run(tb, length, randomly(rate))
	if len(events) == 0 {
		tb.Fatal("no event was due: raise -offered or -for")
	}
	from := slices.MinFunc(events, func(a, b sent) int { return a.due.Compare(b.due) }).due
	l.collect(tb)
	handled := 0
	for _, at := range l.handled {
		if at.After(from) && at.Sub(from) < length {
			handled++
		}
	}
	f["events/s"] = float64(handled) / float64(len(l.groups)) / length.Seconds()
	return f
}
