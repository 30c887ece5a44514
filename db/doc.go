// Package db holds the outbox's SQL. Its only exported name, [Roles], serves the command `outbox`,
// and can change in any release.
//
// The tables, functions and triggers are in the directory schema, which begins with an overview.
//
// The queries are in the directory queries, and sqlc generates the packages eventsdb and auditdb
// from them. A file's prefix names its main caller. queries/README.md explains the terms and
// planner hints that the files share.
package db
