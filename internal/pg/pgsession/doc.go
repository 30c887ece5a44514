// Package pgsession configures the connections and transactions of Outbox. Its statements rely on
// certain session settings, called the required settings, which this package applies regardless of
// the defaults of the server, the database and the role.
//
//   - [ParseAddress] parses a connection string, for pools and CLI commands.
//   - [Config] and [Dedicated] configure connections that need a server session to themselves.
//   - [Begin] and [Statements] work on shared sessions: those of a service's pool, and those behind
//     a transaction pooler. They leave the session's settings unchanged.
//   - [WithSpare] keeps a worker's statements from waiting for a service's pool.
//   - [FollowPrimary] and [Renew] move a pool off a standby server after a failover.
//   - [LoginBackoff] keeps a worker from repeating a rejected login.
//
// A service is the application that embeds Outbox. An owner is a worker whose session holds its
// group's advisory lock. A pooled worker connects only through a transaction pooler, so it holds
// its locks in an open transaction.
package pgsession
