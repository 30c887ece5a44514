// Package listener calls a function for each PostgreSQL notification, and verifies that
// notifications still arrive. Its exported names only connect the parts of the worker, and can
// change in any release. Services use package outbox.
//
// It maintains one LISTEN session with [github.com/jackc/pgxlisten]. The functions receive no data,
// and only signal that there may be work. They are also called after every LISTEN, because earlier
// notifications are lost.
//
// A session can stop receiving notifications without any error. That happens behind a transaction
// pooler, when a load balancer drops the connection, or when the server process hangs. So the
// listener sends itself a notification, the probe, through the connection pool. The probe's arrival
// is the echo. If the echo is overdue, the listener is not [State.Healthy], and the worker polls
// frequently instead.
//
// The package deals with channels and not with events, and never opens a transaction.
package listener
