package roster

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
)

// newestUnclaimed is how many of nobody's dead letters each start looks at.
const newestUnclaimed = 100

// claim gives the events that had no subscriber to those that want them now.
//
// Those events can be millions, so it reads them only after a subscriber's types have changed. Any
// other start reads the newest ones: a worker may have written them without knowing of the change.
func (r *Registrar) claim(ctx context.Context, conn *pgx.Conn, q *eventsdb.Queries, changed bool) error {
	subscriptions := wanted(r.Subscribers)
	needed := changed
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
			return false, fmt.Errorf("look for events without a subscriber: %w", err)
		}
		subscriptions.Ids, err = ofTypes(ctx, q, ids, subscriptions.WantedTypes)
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

// mustClaim reports whether a subscriber of the program has yet to claim events of its types.
func (r *Registrar) mustClaim(s stored) bool {
	return slices.ContainsFunc(r.Subscribers, func(sub Subscriber) bool {
		row, _ := s.subscriber(sub.Name)
		return row.Claims
	})
}

func newestAreWanted(ctx context.Context, q *eventsdb.Queries, patterns []string) (bool, error) {
	ids, err := q.NewestUnclaimed(ctx, newestUnclaimed)
	if err != nil {
		return false, fmt.Errorf("look for events without a subscriber: %w", err)
	}
	ids, err = ofTypes(ctx, q, ids, patterns)
	return len(ids) > 0, err
}

// ofTypes returns those of some events that match patterns.
func ofTypes(ctx context.Context, q *eventsdb.Queries, ids []int64, patterns []string) ([]int64, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	ids, err := q.OfTypes(ctx, eventsdb.OfTypesParams{Ids: ids, Patterns: patterns})
	if err != nil {
		return nil, fmt.Errorf("read the types of events without a subscriber: %w", err)
	}
	return ids, nil
}

// claimPage holds the roster's lock, so that two replicas do not lock the same rows in different
// orders. Each replica goes through all pages, so none delivers while the other still claims.
func (r *Registrar) claimPage(ctx context.Context, conn *pgx.Conn, page eventsdb.ClaimOwedParams) error {
	if len(page.Ids) == 0 {
		return nil
	}
	var claimed int64
	err := underLock(ctx, conn, func(q *eventsdb.Queries) (err error) {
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
