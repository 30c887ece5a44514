package roster

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// claim assigns unclaimed events to the subscribers that now want them. An unclaimed event became a
// dead letter because its type had no subscriber.
//
// There can be millions of unclaimed events, so claim normally scans them only after a change of
// types. Otherwise it samples the newest ones, and scans only if a subscriber wants one of those. A
// worker may have dead-lettered them before it learned of an earlier change of types.
func (r *Registrar) claim(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, s state) error {
	names, patterns := flattenPatterns(r.Subscribers)
	needed := slices.ContainsFunc(r.Names(), func(name string) bool { return s.find(name).needsClaim })
	position := firstPage()
	return r.repeat(ctx, func(ctx context.Context, pageSize int64) (more bool, err error) {
		if !needed {
			needed, err = q.NewestAreWanted(ctx, patterns)
			return needed, err
		}
		ids, err := position.nextOwed(ctx, q, "", pageSize)
		if err == nil && len(ids) > 0 {
			ids, err = q.OfTypes(ctx, eventsdb.OfTypesParams{Ids: ids, Patterns: patterns})
		}
		if err == nil && len(ids) > 0 {
			err = r.claimPage(ctx, conn, eventsdb.ClaimOwedParams{Ids: ids, Wanting: names, WantedTypes: patterns})
		}
		if err != nil || !position.done {
			return true, err
		}
		return false, q.EndClaims(ctx, r.Names())
	})
}

// claimPage claims one page of events. It holds the roster lock, so that two replicas cannot lock
// the same rows in different orders. Every replica goes through all pages, so none starts
// delivering while events are still being claimed.
func (r *Registrar) claimPage(ctx context.Context, conn *pgx.Conn, page eventsdb.ClaimOwedParams) error {
	var claimed int64
	err := withRosterLock(ctx, conn, func(_ pgx.Tx, q *eventsdb.Queries) (err error) {
		claimed, err = q.ClaimOwed(ctx, page)
		return err
	})
	if err == nil && claimed > 0 {
		r.Log.Info().Int64("events", claimed).Msg("events_claimed")
	}
	return err
}
