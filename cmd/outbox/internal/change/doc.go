// Package change implements the subcommands of `outbox events` and `outbox dead` that change
// events: retry, discard, resend and pass. Each has a file of its name, and calls package actions
// for the SQL.
//
// They share two files: selection.go finds the events, and change.go adds the flags and asks for
// confirmation.
package change
