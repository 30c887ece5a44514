// Package status implements `outbox status`, `outbox group list` and `outbox subscriber list`. They
// print the overview that internal/operate/status computes.
package status
