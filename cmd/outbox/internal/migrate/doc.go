// Package migrate implements `outbox migrate`, the command line for package migrations.
package migrate
