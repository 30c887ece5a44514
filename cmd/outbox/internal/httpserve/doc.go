// Package httpserve runs the HTTP servers of the CLI, controls access to the web console, and
// implements `outbox console`.
package httpserve
