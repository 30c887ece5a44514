package actions

import (
	"cmp"
	"context"
	"slices"

	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// batchSize is how many parts an action changes in one transaction.
const batchSize = 500

// partBatch holds parts as parallel arrays of event ids and subscribers. It converts to the
// parameter type of every query that takes parts.
type partBatch = eventsdb.RedriveOwedParams

// batchOf converts parts. The arrays are never nil, because a nil slice would be sent as SQL NULL.
func batchOf(parts []states.Part) partBatch {
	p := partBatch{Ids: []int64{}, Subscribers: []string{}}
	for _, part := range parts {
		p.Ids = append(p.Ids, part.Event)
		p.Subscribers = append(p.Subscribers, part.Subscriber)
	}
	return p
}

// batchesByID deduplicates parts, and splits them into batches in the order of their ids.
func batchesByID(parts []states.Part) []partBatch { return splitIntoBatches(states.SortedParts(parts)) }

// groupingSize is how many parts [batchesByAggregate] looks up in one statement.
const groupingSize = 100_000

// batchesByAggregate is like [batchesByID], but keeps the events of an aggregate together. The
// aggregate with the oldest event comes first.
//
// Some actions scan the other events of each aggregate in a batch. In the order of ids, they would
// scan every aggregate again in every batch.
func batchesByAggregate(ctx context.Context, db transaction.DB, parts []states.Part) ([]partBatch, error) {
	parts = states.SortedParts(parts)
	if len(parts) <= batchSize {
		return splitIntoBatches(parts), nil
	}

	for group := range slices.Chunk(parts, groupingSize) {
		rows, err := transaction.Queries(db).FirstOfAggregates(ctx, states.EventIDs(group))
		if err != nil {
			return nil, err
		}
		firstOf := make(map[int64]int64, len(rows))
		for _, row := range rows {
			firstOf[row.ID] = row.FirstID
		}
		slices.SortStableFunc(group, func(a, b states.Part) int { return cmp.Compare(firstOf[a.Event], firstOf[b.Event]) })
	}
	return splitIntoBatches(parts), nil
}

// splitIntoBatches splits parts in the given order, and sorts each batch.
func splitIntoBatches(parts []states.Part) (batches []partBatch) {
	for batch := range slices.Chunk(parts, batchSize) {
		batches = append(batches, batchOf(states.SortedParts(batch)))
	}
	return batches
}
