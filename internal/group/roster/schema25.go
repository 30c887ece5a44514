// Only workers of schemas 18 to 25 need this file.

package roster

import (
	"slices"

	"github.com/outbox/outbox/internal/group/periods"
)

// unfinishedDrops returns the types that such a worker has dropped, and whose backlog its backfill
// has yet to turn into dead letters. Fetches keep selecting them, unless next has them again.
func (r record) unfinishedDrops(next []string) []string {
	if r.isOfSchema15() {
		return nil
	}
	return periods.Uncovered(r.readTypes, slices.Concat(r.types, next))
}
