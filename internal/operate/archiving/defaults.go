// Package archiving holds what admin.Archive shares with the worker and the command: its defaults,
// and the search for old events that still wait.
package archiving

import "time"

// The defaults of an archive run.
const (
	DefaultRetention = 30 * 24 * time.Hour
	DefaultBatchSize = 1000
	DefaultPause     = 100 * time.Millisecond
	DefaultTimeout   = 30 * time.Second
)
