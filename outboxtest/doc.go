// Package outboxtest helps to test services that use the outbox. It gives each test a real
// PostgreSQL database, asserts which events were published, and runs handlers without retry delays.
//
// # Testing a publisher
//
// [New] returns a fresh database with the outbox schema. Its second argument is a function that
// creates your own tables, or nil. Run the code under test, then check its events:
//
//	db := outboxtest.New(t, nil)
//	if err := placeOrder(t.Context(), db.Pool, 17, 4200); err != nil {
//		t.Fatal(err)
//	}
//	outboxtest.RequirePublished(t, db, OrderPlaced, 17, Order{Total: 4200})
//
// [RequirePublished] reports the fields that differ. [Published] returns the events for your own
// assertions. [Advance] makes scheduled events due without waiting.
//
// # Testing handlers
//
// [Deliver] runs a real worker until every event is delivered, so the test needs no sleeps. It
// fails the test if a subscription is invalid, or if an event becomes a dead letter:
//
//	outboxtest.Deliver(t, db, func(w *outbox.Worker) {
//		_ = OrderPlaced.Subscribe(w, "receipts", sendReceipt)
//	})
//	outboxtest.RequireSubscribed(t, db)
//
// [RequireSubscribed] catches event types that have no subscriber. Use [DeadLetters] if you expect
// events to fail, and [Group] for a service that sets [outbox.Config.Group]. To call a handler
// without any database, build its argument with [Event].
//
// # The PostgreSQL server
//
// No set-up is needed. The first test finds an installed PostgreSQL and starts it on a private
// socket. If none is installed, it downloads one from conda-forge or with apt. The server stops
// when the test binary exits. Each test has its own database, so tests can run in parallel.
//
// To use your own server, set OUTBOX_TEST_DATABASE_URL to a postgres:// URL whose role may create
// databases. It must not lead through a transaction pooler. Each test binary leaves its template
// databases there, and the next one drops them.
//
// While a test has a database from [New], the process does not see the variables that adjust a
// connection, such as PGOPTIONS, PGTZ, PGSERVICE and PGCHANNELBINDING. They belong to another
// server, and a URL cannot override all of them. PGHOST, PGPORT, PGDATABASE, PGUSER, PGSSLMODE and
// the variables for passwords and certificate files stay set. They supply only what
// OUTBOX_TEST_DATABASE_URL leaves out. If that URL has no host, all variables apply.
//
// # Cleaning a shared database
//
// A suite that shares one database, instead of calling [New], should truncate events.outbox,
// events.outbox_scheduled and events.outbox_received, as [the testing guide] shows. Other ways to
// clean have drawbacks:
//
//   - DELETE FROM events.outbox can keep a failed event, which then blocks its aggregate in later
//     tests.
//   - Emptying all tables can deadlock with a running worker. The worker registers again.
//   - After you load a schema dump, such as structure.sql, a running worker can take a few seconds
//     to continue. The same holds after you drop the database or the schema, and migrate again.
//   - If each test rolls its transaction back, no worker sees the events. Check them with
//     [Published] on that transaction.
//
// Emptying all tables or loading a schema dump also loses the namespace of the public ids. The next
// migration or worker creates one, and warns that ids can change. A worker with a restricted role
// needs `outbox migrate up` for that.
//
// [the testing guide]: https://github.com/outbox/outbox/blob/main/docs/testing.md#suites-that-share-a-database
package outboxtest
