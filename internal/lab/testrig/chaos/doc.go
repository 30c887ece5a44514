// Package chaos injects faults into a running outbox and checks the recorded history against
// docs/guarantees.md. The checker has no I/O and no clock. The package's tests produce the
// histories: `make chaos` runs worker processes on a temporary PostgreSQL server, following a
// schedule that is derived from a seed.
//
// A receiver is the simulated service behind a subscriber's handler, and a call is one delivery
// attempt as the receiver saw it. An event is marked once the database has recorded its delivery to
// the subscriber.
//
// # Running it
//
//	make chaos                  # 20 new seeds, three at a time
//	make chaos SEEDS=3,21-40
//	make chaos SEEDS=7,7,7,7,7
//
// A failure prints the seed, the history of one aggregate, the schedule, and a folder with the logs
// and tables. The seed does not fix the timing, so repeat the seed to reproduce a race. This
// command leaves out the named groups:
//
//	go test ./internal/lab/testrig/chaos -run TestChaos -args -seeds 1-3 -unnamed
//
// # The schedule
//
// Each seed gets a PostgreSQL primary, a PostgreSQL standby, and four groups of worker processes.
// Two in five seeds begin with the history of an old outbox (internal/tempdb/aged). In two of
// seven, such as 7 and 8, one group has 20 subscribers, most with an event type of their own. The
// seed decides what happens to each part:
//
//   - Publishers commit late, overtake each other without a lock, roll back, send bursts, and leave
//     a transaction open.
//   - Receivers are slow or unavailable, fail, reject events, respond with 429, and hang for a
//     minute.
//   - Replicas stop cleanly, are killed, freeze, and lose their sessions.
//   - Deploys add, remove and narrow subscribers. A group is down, or joins late.
//   - In a rolling deploy, a release publishes a new type and subscribes to it, beside a subscriber
//     of "*". A canary stops and returns, an old release wins the ownership back, and faults occur
//     while both releases run.
//   - Operators pause, replay, archive, and run a plain DELETE.
//   - The database crashes, and a failover reuses ids.
//
// To add a disturbance, write it in episodes_test.go and plan it in schedule_test.go. For a rolling
// deploy, use overlap_test.go and rollout_plan_test.go.
//
// # What is checked
//
//   - Every committed event arrives, in order, without an operator. A run fails after 55 s without
//     progress.
//   - A subscriber gets every event of its types that commits after its first replica is ready,
//     even if that replica stands by. Events of an added type keep their order among themselves. If
//     they were committed before the new release took over, they may arrive after later events of
//     other types, or be archived.
//   - An event is repeated only after a replay, or if a fault occurred before its outcome was
//     recorded.
//   - A TypedTx handler takes effect once.
//   - `outbox status` names a problem while a subscriber is stuck.
//   - An event gets its published_at only after each subscriber's first delivery, and until then it
//     shows its worst failure. Only a dead letter raises retry_count to 10. The specification's
//     queries agree with `outbox status`. A row reader suspends these rules.
//   - The audit has each event that is published or deleted. One seed in six, such as 3, has one.
package chaos
