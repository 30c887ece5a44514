// Package poller is a part of the worker and not meant to be imported: use package outbox. It moves
// events from the table to the handlers and settles what became of them.
//
//	wake → fetch → queue → handlers → settle
//
// One loop (loop.go) runs all reads, on the session that holds the group's locks. Other goroutines
// reach the loop through its inbox. Each subscriber has a reader (reader.go) with a cursor and a
// queue of its own. Nothing holds a row lock or a transaction while a handler runs.
//
// ARCHITECTURE.md has the map.
package poller
