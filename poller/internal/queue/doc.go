// Package queue holds the events that a subscriber has read and not settled, and decides which one
// a handler gets next.
package queue
