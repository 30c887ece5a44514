// Package cli connects commands to the process: its streams, environment variables and exit code.
//
// Every command receives an [App] and uses it in place of package os, so that tests can run many
// command lines in one process. A variable such as OUTBOX_LOG_LEVEL sets the flag of the same name,
// unless the flag was passed to [MarkFlagOnly]. Use [Quote] to show user input in an error message,
// because a misplaced argument can contain a password.
package cli
