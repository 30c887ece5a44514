// Package deliver runs the goroutines that call handlers. They take events from package queue,
// decode them, pass them to the dispatcher singly or in batches, and return the outcomes to the
// queue.
package deliver
