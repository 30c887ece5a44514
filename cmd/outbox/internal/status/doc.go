// Package status implements `outbox status` and `outbox group list`. Both print the overview that
// package admin computes.
package status
