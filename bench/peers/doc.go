// Package peers compares Outbox with other Go libraries that deliver an event from a PostgreSQL
// transaction to a handler: River (a job queue) and watermill-sql (a publish/subscribe library). It
// is a separate module, so that they do not become dependencies of Outbox.
//
// Run it with
//
//	make bench/table ROWS='latency steady'         # medians
//	make bench/peers                               # every round, for benchstat
//	make bench/peers BENCH=Drain/.*/river ROUNDS=1 # some of it
//
// By default a run starts a private PostgreSQL with fsync on. With OUTBOX_BENCH_DATABASE_URL (a
// postgres:// URL of a superuser) it works in temporary databases on that server.
//
// # How to read it
//
// Every line is one round of one peer with one set of settings, in a fresh database, with nothing
// else at work. The peers take turns within each round, so that a noisy minute hits them all alike.
// Each round begins with another peer, after one unmeasured warm-up:
//
//	benchstat -ignore /round -col /peer,/settings peers.txt
//
// For more rounds, use -rounds. -count repeats each line consecutively, so the peers no longer
// alternate. Ignore the ns/op column, which is the duration of a whole measurement. A percentile is
// omitted if there are too few samples for any to lie above it.
//
//	Typed          orders of 1.5 kB at random times, decoded into a struct
//	TypedFar       Typed at 1,000 events a second, with 2 ms between consumer and database
//	TypedDrain     Drain of 20,000 orders
//	Tx, TxFar      Drain, and Typed at 50 events a second, until the handler's row is committed
//	Fleet          Typed with many groups and replicas; see below
//	Subscribers    Typed with 1, 20 or 200 subscribers; published-p50-us ends at published_at.
//	               SubscribersDrain and SubscribersTx have a backlog, SubscribersIdle no events
//	BusyTx         SubscribersTx with all events for one subscriber; -backlog sets their number
//	OverloadTx     Typed at 5,000 events a second (-rate), for 20 subscribers that share commits
//	Transfer       the bytes that the server sends to 20 idle subscribers, and the round trips;
//	               here all peers run at the same time
//	Quiet          the CPU time for 20 subscribers that are idle, or of which one is paused
//	BesideSlow     Typed beside a subscriber that falls behind; BesideSlowDrain has a backlog
//	Guest          the requests of a service whose worker drains a backlog on the service's pool;
//	               calls/s counts the handlers' calls, and peak-MiB is the process's resident memory
//	Waits          Typed at 300 and 1,000 events a second; the units wait- are samples of the
//	               publishers' wait events, and the units alone- are measured without a consumer
//	Headline       the README's rows, beside a floor instead of the other libraries
//	Bulk           the delay of an order that follows 50,000 others in one transaction
//	Function       the server's CPU time for events.publish and for a direct insert
//
// The other benchmarks have events of 20 bytes:
//
//	Latency        one event at a time, from the acknowledgement of its commit to its handler
//	Steady         events at a fixed rate from eight connections, from the time that each was due
//	Replicas       Steady at 3,000 events a second, with three processes that share them
//	Far            Steady at 1,000 events a second, with 2 ms between consumer and database
//	Drain          a backlog of 50,000 events, from the first handler to the last durable outcome;
//	               for Outbox, published/s runs until the last published_at
//	GroupsLatency  Latency of three consumer groups; the delivery to each one counts
//	GroupsDrain    Drain until each of three consumer groups has all events
//	Publishers     commits of 16 sessions with one event each, beside a consumer
//	Batched        Publishers whose event travels in one batch with the COMMIT
//
// Under load each consumer has a process of its own, and these units are added:
//
//	commit-p50-us           from when an event was due to the acknowledgement of its commit
//	deliver-p50-us          from the acknowledgement of an event's commit to its handler
//	cpu-worker              microseconds of CPU time for each event, in the consumer's processes
//	cpu-worker-sessions     the same, in their sessions on the server
//	cpu-consuming           the sum of those two
//	cpu-publisher           in the publishers' process, which also runs the proxy of Far
//	cpu-publisher-sessions  in their sessions on the server
//	cpu-publishing          the sum of those two
//	commits/s               the rate that the publishers achieved
//	connections             the consumers' sessions at the end
//	connects/s              new sessions; the CPU time of sessions that have ended is not counted
//	ping-p50-us             the measured round trip of a distant consumer
//	steal-%                 the time that the host gave to other machines: distrust such a round
//
// CPU time needs Linux, and that of sessions a server on the same machine.
//
// With ARGS=-test.v, these benchmarks also print the consumers' statements by name, with counts and
// execution times. That needs pg_stat_statements, which a private server loads if it is installed.
//
// # Fleet
//
//	make bench/peers BENCH=Fleet/round/outbox ROUNDS=1 ARGS='-groups=1 -replicas=3 -for=4s -test.v'
//
// Fleet has three phases. The first publishes 50 events a second. The units of the second begin
// with idle-, and are measured after a pause of 18 s. Those of the third begin with overload-: the
// publishers attempt 1,000 events a second (-offered), and overload-events/s counts the events that
// the average group handles meanwhile. The server must allow about 250 connections.
//
// The README of this folder says how each peer was configured and why, what each does that the
// others do not, and what a figure does not mean.
package peers
