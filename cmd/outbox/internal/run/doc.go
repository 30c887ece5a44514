// Package run implements `outbox run`, which starts a worker that delivers events to sinks.
package run
