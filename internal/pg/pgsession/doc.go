// Package pgsession sets up every connection and transaction of ours, whatever the defaults of the
// server, the database and the role are.
//
//   - [ParseAddress] reads an address, for pools and commands.
//   - [Config] and [Whole] are for connections that need their server session for themselves.
//   - [Begin] and [Statements] work on sessions that others use too: those of a service's pool, and
//     those behind a transaction pooler. They leave no setting behind.
//   - [FollowPrimary] and [Renew] move a pool off a standby after a failover.
package pgsession
