// Package status implements `outbox status`, `outbox group list` and `outbox subscriber list`. They
// print the overview that package admin computes.
package status
