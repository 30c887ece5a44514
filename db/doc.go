// Package db holds the outbox's SQL. It is internal to this module and not meant to be imported.
//
// The tables, functions and triggers are in the directory schema, which begins with an overview.
//
// The queries are in the directory queries, and sqlc generates the packages eventsdb and auditdb
// from them. A file's prefix names its main caller. queries/README.md explains the terms and
// planner hints that the files share.
package db
