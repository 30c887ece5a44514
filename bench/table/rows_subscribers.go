package main

import (
	"fmt"
	"time"
)

// checkpointRound is a duration that includes one update of the subscribers' checkpoints.
const checkpointRound = 5 * time.Second

// The rows with many subscribers in one process.
var (
	subscribersAt50 = row{name: "subscribers-50", module: peers, benchmark: "Subscribers/rate=50", length: checkpointRound, lines: []line{
		inScene("20-typed", "commit to handler, p50, ms", "deliver-p50-us"),
		inScene("20-typed", "with the transaction, p50, ms", "p50-us"),
		byPolls("typed", "transaction to handler by interval, p50, ms", "p50-us"),
		bySubscribers("typed", "transaction to handler, p50, ms", "p50-us"),
		bySubscribers("typed", "transaction to `published_at`, p50, ms", "published-p50-us"),
		bySubscribers("typed", "CPU, µs per event", "cpu-consuming").orDash(),
	}}
	subscribersAt1000 = row{name: "subscribers-1000", module: peers, benchmark: "Subscribers/rate=1000", length: short, lines: []line{
		inScene("20-typed", "with the transaction, p50, ms", "p50-us"),
		byPolls("typed", "transaction to handler by interval, p50, ms", "p50-us"),
		bySubscribers("typed", "transaction to `published_at`, p50, ms", "published-p50-us").orDash(), // not with 200
	}}
	subscribersIdle = row{name: "subscribers-idle", module: peers, benchmark: "SubscribersIdle", length: short, lines: []line{
		inScene("20-typed", "CPU, % of a core", "cpu-consuming-%").orDash(),
		inScene("20-typed", "statements/s", "statements/s").orDash(),
		inScene("20-typed", "connections", "connections"),
		byPolls("typed", "CPU by interval, % of a core", "cpu-consuming-%").orDash(),
		bySubscribers("typed", "Outbox's CPU, % of a core", "cpu-consuming-%").orDash(),
	}}
	busyTx = row{name: "busy-tx", module: peers, benchmark: "BusyTx", lines: []line{
		newLine("one of 20 with `TypedTxBatch`, events/s", median("events/s outbox/20-busy-shared"), nil, median("events/s watermill-sql/20-busy")),
		newLine("with `TypedTx`, events/s", median("events/s outbox/1-busy"), nil, median("events/s outbox/200-busy"), nil, ratio("events/s outbox/200-busy", "events/s outbox/1-busy")),
	}}
	overloadTx = row{name: "overload-tx", module: peers, benchmark: "OverloadTx", length: short, lines: []line{
		newLine("commit to committed effect, p50, ms", median("deliver-p50-us outbox/20-tx-shared"), nil, median("deliver-p50-us watermill-sql/20-tx-rare-polls")),
	}}
	transfer = row{name: "transfer", module: peers, benchmark: "Transfer", length: time.Minute, lines: []line{
		inScene("1-metered", "one replica, GB a month", "GB/month"),
		inScene("2-metered", "two replicas, GB a month", "GB/month"),
		inScene("1-metered", "one replica, round trips/s", "round-trips/s"),
		inScene("2-metered", "two replicas, round trips/s", "round-trips/s"),
	}}
)

// quiet returns the row of a worker that has nothing to deliver. A round lasts for two of the
// intervals at which the metrics count the backlog.
func quiet(state string) row {
	milliseconds := func(r results) float64 { return 10 * r.median("cpu-worker-sessions-% outbox/"+state) }
	lines := []line{newLine("server CPU, ms per second", milliseconds)}
	return row{name: "quiet-" + state, module: peers, benchmark: "Quiet/" + state, length: 30 * time.Second, lines: lines}
}

func subscribersTx() row {
	r := subscribersBacklog("tx", "SubscribersTx", "tx")
	watermillRate := r.lines[0].cells[2]
	r.lines = append(r.lines, newLine("with `TypedTxBatch`, events/s", median("events/s outbox/20-tx-shared"), nil, watermillRate))
	return r
}

func subscribersBacklog(name, benchmark, work string) row {
	rate := inScene("20-"+work, "events/s", "events/s")
	polls := byPolls(work, "events/s by interval", "events/s")
	// watermill-sql's column has the better of its two rates.
	rate.cells[2] = func(r results) float64 { return max(polls.cells[0](r), polls.cells[1](r)) }
	return row{name: "subscribers-" + name, module: peers, benchmark: benchmark, lines: []line{
		rate,
		polls,
		bySubscribers(work, "Outbox's events/s", "events/s"),
		bySubscribers(work, "CPU, µs per event", "cpu-consuming").orDash(),
	}}
}

// bySubscribers returns a line with Outbox's figures for 1, 20 and 200 subscribers, and the ratios
// of the last two to the first.
func bySubscribers(work, label, unit string) line {
	with := func(subscribers int) string { return fmt.Sprintf("%s outbox/%d-%s", unit, subscribers, work) }
	return newLine(label, median(with(1)), median(with(20)), median(with(200)), ratio(with(20), with(1)), ratio(with(200), with(1)))
}

// byPolls returns a line with watermill-sql's figures for both of its poll intervals.
func byPolls(work, label, unit string) line {
	key := unit + " watermill-sql/20-" + work
	return newLine(label, median(key), median(key+"-rare-polls"))
}
