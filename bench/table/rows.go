package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// module is the directory of a package with benchmarks.
type module string

const (
	floors module = "bench"
	peers  module = "bench/peers"
)

// row is one benchmark, and the lines of the page that it fills.
type row struct {
	name       string
	module     module
	benchmark  string
	pattern    string        // replaces benchmark for -bench, and may match several
	length     time.Duration // the duration of a round; 0 means until the backlog is drained
	once       bool          // whether to run a single round, regardless of -rounds
	autovacuum bool          // whether autovacuum is on; for bench/peers it always is
	lines      []line
}

// These suffixes follow the unit in a key of results, and select a candidate of bench/peers.
const (
	ours       = " outbox/defaults"
	besideDead = " outbox/dead-letters"
	river      = " river/tuned"
	watermill  = " watermill-sql/tuned"
	bare       = " bare/indexes"
)

// underLoad is the duration of a round under load. In a shorter round, two or three stalls would
// determine the p99.
const underLoad = 10 * time.Second

// short is the duration of a round with real events: 200 of them at the lowest rate.
const short = 4 * time.Second

var allRows = []row{
	typed(50),
	typed(1000),
	{name: "typed-backlog", module: peers, benchmark: "TypedDrain", lines: []line{
		inScene("typed", "events/s", "events/s"),
		newLine("`published_at`/s", median("published/s outbox/typed")),
	}},
	{name: "far-typed", module: peers, benchmark: "TypedFar", length: short, lines: []line{
		inScene("typed-far", "commit to handler, p50, ms", "deliver-p50-us"),
		inScene("typed-far", "with the transaction, p50, ms", "p50-us"),
		inScene("typed-far", "measured round trip, ms", "ping-p50-us"),
	}},
	tx("tx", "Tx", inScene("tx", "round trips per event", "round-trips")),
	tx("tx-far", "TxFar", inScene("tx-far", "measured round trip, ms", "ping-p50-us")),
	{name: "fleet", module: peers, benchmark: "Fleet", length: short, lines: []line{
		inScene("fleet", "idle, statements/s", "idle-statements/s").orDash(),
		inScene("fleet", "idle, connections", "idle-connections"),
		inScene("fleet", "idle, server CPU, % of a core", "idle-cpu-worker-sessions-%").orDash(),
		inScene("fleet", "at 50/s, statements per event", "statements/event").orDash(),
		inScene("fleet", "at 50/s, with the transaction, p50, ms", "p50-us"),
		inScene("fleet", "at 50/s, with the transaction, p99, ms", "p99-us"),
		inScene("fleet", "sustained events/s", "overload-events/s"),
	}},
	subscribersAt50, subscribersAt1000, subscribersIdle,
	subscribersBacklog("backlog", "SubscribersDrain", "typed"),
	subscribersTx(), busyTx, overloadTx,
	transfer,
	guest("guest", "queries", "ten subscribers query for 20 ms"),
	guest("guest", "requests", "the same, with 150 requests a second"),
	guest("guest", "single", "one subscriber queries for 20 ms"),
	guest("guest", "quick", "three subscribers query for 2 ms"),
	guest("guest", "api", "ten subscribers call an API for 200 ms"),
	guest("guest", "memory", "twenty subscribers call an API for 1 s"),
	guest("pool", "query-first", "a query of 2 ms, then the API"),
	guest("pool", "api-first", "the API, then a query of 5 ms"),
	guest("pool", "busy-api", "the API, beside the clients"),
	guest("pool", "late-api", "the API, and the clients begin after 1 s"),
	guest("pool", "busy-queries", "a query of 20 ms, beside the clients"),
	guestMixed(),
	quiet("idle"), quiet("paused"),
	{name: "slow-1000", module: peers, benchmark: "BesideSlow", length: short, lines: []line{
		besideSlow("with the transaction, p50, ms", "p50-us"), besideSlow("with the transaction, p99, ms", "p99-us"),
	}},
	{name: "slow-backlog", module: peers, benchmark: "BesideSlowDrain", lines: []line{besideSlow("events/s", "events/s")}},
	{name: "sql-publish", module: peers, benchmark: "Function", lines: []line{
		newLine("server CPU ÷ a direct insert, UUID key", ratio("cpu-uuid"+ours, "cpu-insert"+ours)),
		newLine("server CPU ÷ a direct insert, numeric key", ratio("cpu-number"+ours, "cpu-insert"+ours)),
	}},
	{name: "latency", module: peers, benchmark: "Latency", length: 2 * time.Second, lines: []line{
		besidePeers("commit to handler, p50, ms", "p50-us"), besidePeers("commit to handler, p99, ms", "p99-us"),
	}},
	steady(100), steady(1000, cpuLines()...), steady(3000),
	{name: "replicas", module: peers, benchmark: "Replicas", length: underLoad, lines: []line{
		newLine("commit to handler, p50, ms", median("deliver-p50-us outbox/three-replicas")),
	}},
	{name: "far", module: peers, benchmark: "Far", length: underLoad, lines: []line{
		inScene("far", "commit to handler, p50, ms", "deliver-p50-us"),
	}},
	{name: "backlog", module: peers, benchmark: "Drain", lines: []line{
		besidePeers("events/s", "events/s"),
		newLine("`published_at`/s", median("published/s"+ours)),
	}},
	{name: "groups-latency", module: peers, benchmark: "GroupsLatency", length: 2 * time.Second, lines: []line{
		threeGroups("p50, ms", "p50-us"), threeGroups("p99, ms", "p99-us"),
	}},
	{name: "groups-backlog", module: peers, benchmark: "GroupsDrain", lines: []line{threeGroups("events/s", "events/s")}},
	{name: "publishers", module: peers, benchmark: "Publishers", length: underLoad, lines: append(cpuLines(),
		besidePeers("commits/s", "commits/s"),
		besidePeers("commit to handler, p50, ms", "deliver-p50-us"),
		newLine("commit rate", ratio("commits/s"+ours, "commits/s"+bare)),
	)},
	{name: "queue", module: peers, benchmark: "Batched", length: underLoad, lines: []line{
		newLine("commit rate", ratio("commits/s outbox/batched", "commits/s bare/batched")),
	}},
	{name: "idle", module: floors, benchmark: "Latency/idle", length: 4 * time.Second, lines: []line{
		relativeToFloor("latency, p50", "p50-us"), relativeToFloor("latency, p99", "p99-us"),
	}},
	drain("drain-1", 1, 100_000),
	drain("drain-100", 100, 100_000),
	drain("drain-100000", 100_000, 100_000),
	drain("million", 100_000, 1_000_000),
	sink("webhook"), sink("nats"), sink("redis"), sink("kafka"),
	middleware("kafka"), middleware("nats"), middleware("rabbitmq"), middleware("redis"),
	replay("redis"), replay("tx"),
	{name: "dead-letters", module: floors, benchmark: "DeadLetters/named", lines: []line{
		newLine("time to record them, s", median("record-s")),
		newLine("server CPU of an idle worker, % of a core", median("idle-server-%")),
		newLine("`outbox status`, ms", median("status-us")),
	}},
	{name: "costs", module: floors, benchmark: "Costs/all", length: time.Second, lines: []line{
		relativeToFloor("WAL for an insert", "insert-log-B"),
		relativeToFloor("WAL for setting `published_at`", "mark-log-B"),
	}},
	{name: "silent", module: floors, benchmark: "Silent", length: 3 * time.Second, lines: []line{
		newLine("longest delay after the direct address stops responding, ms", worst("max-us")),
	}},
	{name: "rest", module: floors, benchmark: "Rest", length: 64 * time.Second, once: true, lines: []line{
		newLine("idle worker, transactions/s", median("transactions/s")),
		newLine("idle worker, WAL bytes/minute", median("WAL-B/min")),
	}},
	{name: "memory", module: floors, benchmark: "Memory/compressible", length: 2 * time.Second, lines: []line{
		newLine("peak with 150 compressible events of 10 MB, MiB", median("peak-MiB")),
	}},
	{name: "snapshot", module: floors, benchmark: "Snapshot", length: 10 * time.Minute, once: true, autovacuum: true, lines: []line{
		byMinute("p50, ms", "p50-us"), byMinute("p99, ms", "p99-us"), byMinute("tables, MiB", "MiB"),
		newLine("p99 of minute 10 ÷ minute 1", ratio("t10-p99-us", "t1-p99-us")),
	}},
}

func typed(rate int) row {
	lines := []line{
		inScene("typed", "commit to handler, p50, ms", "deliver-p50-us"),
		inScene("typed", "with the transaction, p50, ms", "p50-us"),
		inScene("typed", "commit to handler, p99, ms", "deliver-p99-us"),
		inScene("typed", "CPU of worker and server, µs per event", "cpu-consuming").orDash(),
	}
	return row{name: fmt.Sprint("typed-", rate), module: peers, benchmark: fmt.Sprint("Typed/rate=", rate), length: short, lines: lines}
}

func tx(name, benchmark string, more line) row {
	return row{name: name, module: peers, benchmark: benchmark, length: short, lines: []line{
		inScene(name, "events/s", "events/s"),
		newLine("with `TypedTxBatch`, events/s", median("events/s outbox/"+name+"-shared"), nil, median("events/s watermill-sql/"+name)),
		inScene(name, "commit to committed effect, p50, ms", "deliver-p50-us"),
		more,
	}}
}

func steady(rate int, more ...line) row {
	const delivery = "deliver-p50-us"
	lines := []line{
		besidePeers("commit to handler, p50, ms", delivery),
		besidePeers("with the transaction, p50, ms", "p50-us"),
		besidePeers("with the transaction, p99, ms", "p99-us"),
		newLine("beside dead letters, p50, ms", median(delivery+besideDead)),
	}
	return row{name: fmt.Sprint("steady-", rate), module: peers, benchmark: fmt.Sprint("Steady/rate=", rate), length: underLoad, lines: append(lines, more...)}
}

func cpuLines() []line {
	return []line{
		besidePeers("worker", "cpu-worker").orDash(),
		besidePeers("the worker's server sessions", "cpu-worker-sessions").orDash(),
		besidePeers("publisher, with its server session", "cpu-publishing").orDash(),
	}
}

func drain(name string, aggregates, events int) row {
	lines := []line{relativeToFloor("delivery rate", "events/s")}
	return row{name: name, module: floors, benchmark: fmt.Sprintf("Drain/bytes=20/aggregates=%d/events=%d", aggregates, events), lines: lines}
}

func sink(name string) row {
	lines := []line{newLine("events/s", median("events/s"), ratio("events/s", "floor-events/s"))}
	return row{name: "sink-" + name, module: floors, benchmark: "Brokers/" + name + "/aggregates=1000", lines: lines}
}

func middleware(broker string) row {
	lines := []line{newLine("events/s", median("none-events/s"), median("tracing-events/s"), median("plain-events/s"))}
	return row{name: "middleware-" + broker, module: floors, benchmark: "Middleware/" + broker + "/aggregates=1000", lines: lines}
}

func replay(handler string) row {
	lines := []line{newLine("events per batch", median("events/batch"))}
	return row{name: "replay-" + handler, module: floors, benchmark: "Replay/" + handler, lines: lines}
}

func besidePeers(label, unit string) line {
	return newLine(label, median(unit+ours), median(unit+river), median(unit+watermill))
}

// inScene is besidePeers for candidates whose settings are named after a scene.
func inScene(scene, label, unit string) line {
	return newLine(label, median(unit+" outbox/"+scene), median(unit+" river/"+scene), median(unit+" watermill-sql/"+scene))
}

func besideSlow(label, unit string) line {
	return newLine(label, median(unit+" outbox/typed"), median(unit+" outbox/beside-slow"))
}

func threeGroups(label, unit string) line {
	return newLine(label, median(unit+" outbox/three-groups"), nil, median(unit+" watermill-sql/three-groups"))
}

func byMinute(label, unit string) line {
	l := newLine(label)
	for minute := 1; minute <= 10; minute++ {
		l.cells = append(l.cells, median(fmt.Sprintf("t%d-%s", minute, unit)))
	}
	return l
}

// selectRows returns the rows that match names, or all rows if there are no names. A name matches a
// row's full name, or a prefix that ends before a hyphen.
func selectRows(names []string) (selected []row, err error) {
	if len(names) == 0 {
		return allRows, nil
	}
	for _, name := range names {
		matching := slices.DeleteFunc(slices.Clone(allRows), func(r row) bool { return !strings.HasPrefix(r.name+"-", name+"-") })
		if len(matching) == 0 {
			var known []string
			for _, r := range allRows {
				known = append(known, r.name)
			}
			return nil, fmt.Errorf("there is no row %q: choose from %s", name, strings.Join(known, " "))
		}
		selected = append(selected, matching...)
	}
	return slices.CompactFunc(selected, func(a, b row) bool { return a.name == b.name }), nil
}
