// Package outbox is a transactional outbox for PostgreSQL.
//
// A service that updates its database and then calls another system can crash between the two
// steps. With an outbox, the service writes an event in the same transaction as its own rows, so
// both are committed or neither is. After the commit, a worker delivers the event to handlers,
// within about a millisecond, and retries if they fail.
//
// The next four sections build a working service. The package example has their code in one piece.
//
// # Installing the schema
//
// The outbox's tables live in the PostgreSQL schema "events" of your own database. Create or
// upgrade them with [github.com/outbox/outbox/migrations], or run `outbox migrate up`:
//
//	if err := migrations.Apply(ctx, databaseURL); err != nil {
//		log.Fatal(err)
//	}
//
// It is safe to call Apply at every start, and from several processes at once.
//
// # Defining and publishing an event
//
// Every event has a type, JSON data, and an aggregate: the entity that the event is about, such as
// one order. [Define] binds an event type and an aggregate type to the Go type of the data:
//
//	type Order struct {
//		Total int `json:"total"`
//	}
//
//	orderPlaced := outbox.Define[Order]("OrderPlaced", "order")
//
// A service usually keeps its definitions in package-level variables.
//
// [Publish] writes an event in your transaction. This one is about order 17:
//
//	pool, err := pgxpool.New(ctx, databaseURL)
//	if err != nil {
//		log.Fatal(err)
//	}
//	defer pool.Close()
//
//	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//		// Insert the order with tx here.
//		_, err := outbox.Publish(ctx, tx, orderPlaced.Message(17, Order{Total: 4200}))
//		return err
//	})
//	if err != nil {
//		log.Fatal(err)
//	}
//
// Use [PublishSQL] with database/sql and ORMs, [PublishBatch] for many events, [Queue] to add an
// event to a pgx batch, and [Schedule] to publish at a later time.
//
// # Subscribing
//
// A [Worker] reads committed events and calls handlers. It can run in the publishing service or in
// a separate process. Give its [Config] a database, and the name of your service as the group:
//
//	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing"})
//	if err != nil {
//		log.Fatal(err)
//	}
//	err = orderPlaced.Subscribe(worker, "receipts",
//		func(ctx context.Context, e *outbox.Event, order Order) error {
//			fmt.Printf("receipt for order %s: %d cents\n", e.AggregateKey(), order.Total)
//			return nil
//		})
//	if err != nil {
//		log.Fatal(err)
//	}
//
// "receipts" names the subscriber. Each subscriber receives every event of its types, and has its
// own progress and retries. These are stored under its name. So if you rename a subscriber, declare
// that with [WithFormerName]. If you move an event type to another subscriber, use
// [WithFormerSubscriber].
//
// [Worker.Subscribe] also accepts patterns such as "Order*", and [Worker.Use] adds middleware.
// Warnings and errors go to slog.Default() unless you set [Config.Log].
//
// # Running and stopping a worker
//
// [Worker.Run] blocks and delivers events until its context is done:
//
//	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
//	defer stop()
//	if err := worker.Run(ctx); err != nil {
//		log.Fatal(err)
//	}
//
// Cancelling the context starts a graceful shutdown. Running handlers get [Config.ShutdownGrace] to
// finish, and their outcomes are written. If you call Run in a goroutine, wait for it to return
// before you close the pool or exit.
//
// [Worker.ReadyHandler] and [Worker.LiveHandler] serve health probes. In a cron job or a serverless
// function, call [Worker.Drain] instead of Run: it returns once the due events are handled.
//
// # Failures
//
// If a handler returns an error, panics or times out, the event is retried according to
// [Config.Retry]. After [Config.MaxAttempts] failed attempts, by default ten in about three days,
// it becomes a dead letter. A dead letter is kept until an operator retries or discards it.
// [WithRetry] and [WithMaxAttempts] set the delays and the limit for one subscriber.
//
// A handler that knows why it failed can wrap its error in [RetryAfter], [Blocked], [Throttled],
// [Unavailable], [Permanent] or [Undeliverable]. In this table, the receiver is the system that the
// handler calls.
//
//	Return              Choose it when              Attempt  What waits
//	                                                counts
//	------------------  --------------------------  -------  --------------------------------
//	err                 no wrapper fits             yes      the aggregate, per Config.Retry
//	RetryAfter(d, err)  the event came too early    no       the aggregate, for d (min. 1 s)
//	Blocked(err)        one topic or queue is       no       the aggregate, for 5 s
//	                    missing or full
//	Throttled(d, err)   the receiver asks for       no       the whole subscriber, for d;
//	                    fewer calls                          then it may run at a lower rate
//	Unavailable(err)    the receiver is down        no       the aggregate, for 1 s; after 3
//	                                                         in a row, the whole subscriber
//	Permanent(err)      the receiver rejects the    yes      nothing: dead letter at once
//	                    event as invalid
//	Undeliverable(err)  the event cannot be sent,   yes      nothing: dead letter at once
//	                    e.g. it is too large
//
// Throttled, and RetryAfter with a delay, turn a nil error into a plain failure. The other wrappers
// return nil for a nil error.
//
// Return Undeliverable if your own validation rejects the data, and Permanent if the receiver does.
// Data that cannot be decoded never reaches a typed handler: it fails with [ErrDecode] and is
// retried like a plain error, because a newer build may decode it.
//
// When "the aggregate" waits, the failed event and the later events of its aggregate wait, for this
// subscriber only. With [NoOrdering], only the failed event waits. An attempt that does not count
// never leads to a dead letter. The worker also takes the results of other events into account:
//
//   - After one Permanent error, further ones are treated as plain errors until an event succeeds,
//     because the handler itself may be broken. Undeliverable has no such safeguard.
//   - If an event is Throttled again while others succeed, only its aggregate waits.
//   - The third Unavailable in a row opens a circuit breaker. The subscriber then probes with one
//     event at a time until the receiver is back.
//   - A plain network error (*net.OpError) does not count as an attempt if it is the event's first
//     failure, or if the receiver appears to be down.
//
// # Guarantees
//
// Delivery is at least once. A committed event survives a crash of the worker or the database, and
// a rolled-back event is never delivered. A crash can repeat a delivery, so handlers must be
// idempotent: deduplicate by the event's PublicID. A handler that writes only to the outbox's own
// database takes effect exactly once with [Definition.SubscribeTx] or [TypedTx].
//
// Each subscriber handles the events of an aggregate one at a time, in the order in which their
// transactions committed. Different aggregates are handled concurrently, in no particular order. A
// dead letter does not block the later events of its aggregate, so it arrives out of order if you
// retry it.
//
// Subscribers are independent: a slow or failing subscriber delays no other.
//
// The manual lists [all guarantees], with their exceptions.
//
// # Groups and replicas
//
// To scale out or to survive a crash, run several replicas of the same service. They coordinate
// through PostgreSQL, divide the aggregates among themselves, and rebalance when a replica starts
// or stops. With [Config.Single], one replica handles everything and the others stand by.
//
// Replicas must have the same subscribers. A different service that consumes the same outbox needs
// its own group, much like a Kafka consumer group:
//
//	worker, err := outbox.NewWorker(outbox.Config{
//		DatabaseURL: databaseURL,
//		Group:       "analytics",
//		Since:       time.Now().Add(-24 * time.Hour), // Start with the last day's events.
//	})
//
// Behind a transaction pooler such as PgBouncer, also set [Config.ListenURL] or [Config.Pooled].
//
// # Testing
//
// Package [github.com/outbox/outbox/outboxtest] gives each test its own real PostgreSQL
// database. It asserts which events were published, and runs your handlers without retry delays:
//
//	db := outboxtest.New(t, nil)
//	if err := placeOrder(t.Context(), db.Pool, 17, 4200); err != nil {
//		t.Fatal(err)
//	}
//	outboxtest.RequirePublished(t, db, OrderPlaced, 17, Order{Total: 4200})
//
// # Which packages to use
//
// Most services import only this package, migrations, and outboxtest. These are optional:
//
//   - [github.com/outbox/outbox/sink] has ready-made subscribers for webhooks and brokers.
//   - [github.com/outbox/outbox/inbox] receives events from other services.
//   - [github.com/outbox/outbox/admin] retries dead letters and deletes old events.
//   - [github.com/outbox/outbox/console] is a web interface for operators.
//   - [github.com/outbox/outbox/metrics] exports Prometheus metrics.
//   - [github.com/outbox/outbox/tracing] records OpenTelemetry spans.
//   - [github.com/outbox/outbox/cmd/outbox] is the CLI, and a worker that needs no Go code.
//
// The packages audit, asynqarchive and catalogue each serve one feature, and [the manual] names
// them where you need them. It also covers deployment, database roles and operations.
//
// The packages poller, listener, dispatch, event and db, and those below them, are the parts from
// which [Worker] is built. A service rarely imports them. It needs dispatch for the less common
// error wrappers [dispatch.Overloaded], [dispatch.PerhapsUnavailable] and
// [dispatch.PerhapsBlocked], and to write a [BatchWrapper].
//
// # After delivery
//
// Once all subscribers have processed an event, a worker marks it as published, by setting its
// column published_at. That is no proof of delivery, because retries can remain. The event stays in
// the table until it is deleted by the optional daily archive: see [Config.ArchiveAt].
//
// [all guarantees]: https://github.com/outbox/outbox/blob/main/docs/guarantees.md
// [the manual]: https://github.com/outbox/outbox/blob/main/docs/README.md
package outbox
