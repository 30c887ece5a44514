// Package bench compares the outbox's performance with the limits of PostgreSQL itself.
//
//	go test -short -bench . ./bench                 # only Headline, within three minutes
//	make bench/table ROWS='idle drain'              # medians, for rows of the pages of figures
//	make bench/report ROWS='idle drain'             # the same, written into those pages
//	make bench BENCH=Latency COUNT=10               # any benchmark, in lines for benchstat
//
// The figures are in docs/performance.md, and in README.md in this folder.
//
// The benchmarks start a private PostgreSQL with fsync on. To measure another server, set
// OUTBOX_BENCH_DATABASE_URL; the role needs CREATEDB. `outbox bench` runs a part of the same plan.
// OUTBOX_BENCH_EVENTS changes the number of events of Aged, Console, Replay and DeadLetters.
//
// # Comparing commits
//
//	make bench/table REF=main ROWS='typed tx' ROUNDS=3 FOR=3s
//	make bench/compare REF=main BENCH=PublishBatch
//
// Both run the commit REF and the working tree in turn, and print both medians and their ratio.
// bench/table leaves out the other libraries, and ends each row with the figures of the page. It
// builds both sides with the working tree's benchmarks, so REF must have the API that they use.
// bench/compare runs each side's own benchmarks of this package.
//
// FOR shortens the rounds, except those of rest, snapshot, guest and pool. ARGS passes flags to the
// benchmarks of bench/table: ARGS=-for=2m shortens snapshot too.
//
// # Profiles
//
//	make bench/table ROWS=drain-100 ROUNDS=1 PROFILE=cpu.prof
//	go tool pprof -top -tagfocus side=outbox cpu.prof
//
// The tag leaves out floors, peers, publishers and the runtime's own threads. Under load, as in
// steady and publishers, the worker has its own process, and writes cpu.prof.SETTINGS.prof.
//
// # Floor and ratio
//
// Absolute figures depend on the machine, its disk and its load. Most benchmarks therefore also run
// a baseline, called the floor: a minimal program with the same effect. The two alternate in the
// same run. The floor's units begin with floor-, and ratio is the outbox ÷ the floor. Only ratios
// carry over to other machines.
//
// # Headline
//
// Outbox's figures from the repository's README, in one short round each. It is the only benchmark
// that -short runs. README.md in this folder describes its rows, units and floor.
//
// # Latency
//
// The time until the handler starts: p50-us is the median in microseconds. The floor is a session
// that is woken the same way, reads the new rows and passes them to a goroutine. samples counts the
// measured events.
//
//	idle       one event at a time, measured from the acknowledgement of its commit
//	steady=N   eight sessions publish N events a second, at irregular times
//
// With steady=N, latency is measured from the time at which an event was due. It includes the
// delay of publishers that fall behind on a slow server. commit-p50-us is measured from the commit.
// unsent counts events that were skipped because the server was too slow. floor-missed counts
// events that the floor never saw, because they committed after a higher id. In both workloads,
// transaction-p50-us includes the publishing transaction.
//
// # Drain
//
// events/s is the rate at which a worker drains a backlog, until the last event is marked as
// published. The handler does nothing. The floor reads pages of 1,000 rows, and two connections
// mark them. It has no ordering, retries or memory limit.
//
// # Aged
//
// An outbox in its third year, with ten million events and ten subscribers in three groups. Package
// internal/tempdb/aged describes its history. Each time is that of the slowest group, as the median
// of five where a step can be repeated:
//
//   - upgrade-us is the first `run --once` after an upgrade, which reads the history to write
//     checkpoints.
//   - restart-us lasts from the start of a worker to its first event.
//   - first-us is the same for the very first start of a fourth group.
//   - once-us is `run --once` with nothing to do, and status-us is `status`.
//
// p50-us is the idle latency, and events/s the rate at which all groups settle a backlog of 100,000
// events. Their floor is a new outbox with the same subscribers. The server's caches are warm.
// Table and WAL need about 7 GB.
//
// # Console
//
// Each page of the console, and each kind of search, on the outbox of Aged. It also has 100,000 new
// events of 500 bytes, 2,000 of 1 MB, 5,000 retries, a backlog and 10,000 scheduled events. max-ms
// is the slowest of five requests. cold-ms is the first request to a new console, which also reads
// the overview. search/to-the-end follows a search without a match through the whole table: max-ms
// is its slowest step.
//
// # Publish
//
// commits/s is what N sessions achieve that publish one event in each transaction, while a worker
// delivers the events. The outbox only notifies while its worker sleeps. The floor never notifies,
// and its worker polls. always-commits/s is the rate with a NOTIFY in every transaction: those
// commits wait for each other, because NOTIFY takes a lock of the whole server. p50-us is the time
// of a COMMIT.
//
// # PublishBatch
//
// events/s of one session that calls PublishBatch. The floor is one INSERT of the same rows.
//
// # Brokers
//
// events/s is the rate at which a worker drains 30,000 events into a broker with a round-trip time
// of 2 ms. The floor adds two CPU times: that of the same worker with a handler that does nothing,
// and that of the broker's own client without a worker. It is the rate at which their sum would
// saturate all cores. It counts every process on the machine, and needs Linux.
//
// Kafka is one real broker, which is warmed up for 30 seconds and serves all rounds. It needs Java
// and `tools/fetch-jars.sh kafka`. The webhook's receiver answers after 2 ms, to 64 requests at a
// time.
//
// # Replay
//
// A worker drains a replay of 1,000 aggregates: 50,000 events to Redis, or 20,000 to a handler of
// TypedTxBatch. events/s includes the worker's start and stop. events/batch is the mean size of a
// batch or a shared transaction.
//
// # DeadLetters
//
// A handler makes a dead letter of each of 100,000 waiting events. record-s lasts from the worker's
// start until all are stored. idle-server-% is the CPU time of the whole server over the next 30
// idle seconds, and needs Linux and a local server. status-us is `status` on a new connection.
//
// # Middleware
//
// The rate of Brokers, also for RabbitMQ, and without a floor. none-events/s has no middleware.
// tracing-events/s samples every span and exports none. plain-events/s has a middleware that cannot
// wrap a batch, so the sink sends single events.
//
// # Debezium
//
//	make bench/debezium ROUNDS=3
//	make bench/debezium RELAYS='outbox tuned old=bin/outbox-old'   # also another binary
//	make bench/debezium RELAYS=outbox ROUNDS=1 PROFILE=cpu         # cpu.drain.prof, cpu.at500.prof
//
// `outbox run` beside Debezium, with its defaults and tuned. README.md has the method.
// It needs Linux, Java and the jars of tools/fetch-jars.sh, and always starts a private PostgreSQL.
//
// A round's units begin with the step: drain, at10 or at500. relay-us, server-us and broker-us are
// CPU times for each event. sent/s is the rate that the publishers achieved: if it is below the
// step's rate, the machine is overloaded. The flag -scale shortens or lengthens all steps.
//
// # Costs
//
// The server's cost of inserting an event, and of marking it as published: bytes of WAL (log-B) and
// microseconds of CPU time. The floor of Costs/all is a basic outbox table. The floor of the
// others is the outbox's table without the named index, trigger or foreign key. The role must be a
// superuser.
//
// # Instructions
//
// The instructions that the server runs for a publishing transaction, counted by valgrind. The
// floor is the same transaction on a basic outbox table. README.md has the cases.
//
// # Idle
//
// The statements a second, and the share of one core, of a worker that has nothing to do.
//
// # Rest
//
// The server's view of a worker that delivered one event half a minute ago: transactions and bytes
// of WAL. Nothing else may use the server.
//
// # Silent
//
// max-us is the maximum latency, at 50 events a second, after Config.ListenURL has stopped
// responding on existing and new connections. The pool's connections keep working.
//
// # Snapshot
//
// Latency/steady=1000 for ten minutes, with autovacuum, while another session holds a snapshot. t1
// to t10 are the minutes. MiB is the size of all tables of the outbox, with their indexes.
//
// # Memory
//
// peak-MiB is the largest resident set size of a worker in a separate process. Its handlers block
// at first, and then drain 150 events of 10 MB, which PostgreSQL compresses to about 1%.
package bench
