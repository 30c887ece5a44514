// Package checkpoint keeps the checkpoints of subscribers: the ids at which each of them can still
// have unmarked events. A start and `outbox status` read only those ids, so their cost does not
// grow with the history. Migration 00021 defines a checkpoint.
//
// A checkpoint is derived from the table alone, and is a hint. Losing one costs time, and trusting
// a wrong one delays events until the sweep finds them.
package checkpoint

import "math"

// BeforeAll is a position before all ids. The two lowest numbers are no ids.
const BeforeAll int64 = math.MinInt64 + 1
