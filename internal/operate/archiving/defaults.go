// Package archiving holds the defaults of admin.ArchiveOptions, which the worker and the command
// need too.
package archiving

import "time"

// The defaults of an archive run.
const (
	DefaultRetention = 30 * 24 * time.Hour
	DefaultBatchSize = 1000
	DefaultPause     = 100 * time.Millisecond
	DefaultTimeout   = 30 * time.Second
)
