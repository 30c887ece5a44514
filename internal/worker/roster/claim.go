package roster

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// unclaimedSampleSize is how many of the newest unclaimed events each registration checks.
const unclaimedSampleSize = 100

// claim assigns unclaimed events to the subscribers that now want them. An unclaimed event became a
// dead letter because its type had no subscriber.
//
// There can be millions of unclaimed events, so claim normally scans them only if typesChanged is
// true. Otherwise it samples the newest ones, and scans only if a subscriber wants one of those. A
// worker may have dead-lettered them before it learned of an earlier change of types.
func (r *Registrar) claim(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, typesChanged bool) error {
	subscriptions := flattenPatterns(r.Subscribers)
	needed := typesChanged
	if !needed {
		err := r.repeat(ctx, func(ctx context.Context) (more bool, err error) {
			needed, err = newestAreWanted(ctx, q, subscriptions.WantedTypes)
			return false, err
		})
		if err != nil || !needed {
			return err
		}
	}

	position := allFailures()
	return r.repeat(ctx, func(ctx context.Context) (more bool, err error) {
		ids, err := position.nextOwed(ctx, q, "", r.beginPage())
		if err != nil {
			return false, fmt.Errorf("find events without a subscriber: %w", err)
		}
		subscriptions.Ids, err = filterByType(ctx, q, ids, subscriptions.WantedTypes)
		if err != nil {
			return false, err
		}
		err = r.claimPage(ctx, conn, subscriptions)
		if err != nil || !position.done {
			return true, err
		}
		return false, q.EndClaims(ctx, r.Names())
	})
}

// mustClaim reports whether any of the program's subscribers has not yet finished claiming events.
func (r *Registrar) mustClaim(s snapshot) bool {
	return slices.ContainsFunc(r.Subscribers, func(sub Subscriber) bool {
		row, _ := s.subscriber(sub.Name)
		return row.Claims
	})
}

func newestAreWanted(ctx context.Context, q *eventsdb.Queries, patterns []string) (bool, error) {
	ids, err := q.NewestUnclaimed(ctx, unclaimedSampleSize)
	if err != nil {
		return false, fmt.Errorf("find events without a subscriber: %w", err)
	}
	ids, err = filterByType(ctx, q, ids, patterns)
	return len(ids) > 0, err
}

// filterByType returns the ids of those events whose type matches one of patterns.
func filterByType(ctx context.Context, q *eventsdb.Queries, ids []int64, patterns []string) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	ids, err := q.OfTypes(ctx, eventsdb.OfTypesParams{Ids: ids, Patterns: patterns})
	if err != nil {
		return nil, fmt.Errorf("read the types of events without a subscriber: %w", err)
	}
	return ids, nil
}

// claimPage claims one page of events. It holds the roster lock, so that two replicas cannot lock
// the same rows in different orders. Every replica goes through all pages, so none starts
// delivering while events are still being claimed.
func (r *Registrar) claimPage(ctx context.Context, conn *pgx.Conn, page eventsdb.ClaimOwedParams) error {
	if len(page.Ids) == 0 {
		return nil
	}
	var claimed int64
	err := withRosterLock(ctx, conn, func(q *eventsdb.Queries) (err error) {
		claimed, err = q.ClaimOwed(ctx, page)
		return err
	})
	if err != nil {
		return fmt.Errorf("claim events without a subscriber: %w", err)
	}
	if claimed > 0 {
		r.Log.Info().Int64("events", claimed).Msg("events_claimed")
	}
	return nil
}
