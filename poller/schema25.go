// Only workers of schemas 18 to 25 need this file.

package poller

import "slices"

// hasUnfinishedDrops reports whether the stored patterns include types that such a worker has
// dropped. The backfill then turns their backlog into dead letters, as that worker would have.
func (r *reader) hasUnfinishedDrops(stored []string) bool { return !slices.Equal(stored, r.Patterns) }
