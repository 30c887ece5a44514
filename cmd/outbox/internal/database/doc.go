// Package database connects commands to PostgreSQL, and adds advice to its errors.
//
// A [Target] is a parsed connection URL together with the flag or variable that it came from.
// [Command] adds the connection flags to a command and passes it the Target. [OutboxCommand] also
// connects and checks the schema.
package database
