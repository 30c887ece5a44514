// Package checkpoint maintains the subscribers' checkpoints. A checkpoint is the set of ids at
// which a subscriber can still have unmarked events, that is, events that it is not yet done with.
// A starting worker and `outbox status` read only those ids, so their cost does not grow with the
// table. db/schema/08_checkpoints.sql defines how checkpoints are stored.
//
// A checkpoint's anchor is the newest event that it accounts for. The horizon is the id up to which
// no more events can be committed, so a checkpoint may advance only that far.
//
// A checkpoint is only a hint, derived entirely from the table. Losing one costs time. A wrong one
// delays events until the sweep, the worker's slow background scan of the table, finds them.
package checkpoint

import "math"

// BeforeAll is a position before every event id. The two lowest int64 values are not valid ids.
const BeforeAll int64 = math.MinInt64 + 1
