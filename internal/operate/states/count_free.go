package states

import (
	"context"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

// maxHistories limits the number of failures whose history one count reads.
const maxHistories = 1000

// findFreeAttempts sets [Failure.Free]. The first event of a failure stands for all of them.
func (c *Counter) findFreeAttempts(ctx context.Context) error {
	p := eventsdb.LatestFreeAttemptsParams{DeadRetryCount: schema.DeadRetryCount}
	var asked []*Failure
	for i := range c.Failures {
		f := &c.Failures[i]
		f.Free = f.RetryCount == 0
		if f.Free || len(asked) == maxHistories {
			continue
		}
		subscriber := ""
		if len(f.Subscribers) > 0 {
			subscriber = f.Subscribers[0]
		}
		asked = append(asked, f)
		p.Ids = append(p.Ids, f.FirstID)
		p.Subscribers = append(p.Subscribers, subscriber)
	}
	if len(asked) == 0 {
		return nil
	}

	positions, err := c.Queries.LatestFreeAttempts(ctx, p)
	for _, position := range positions {
		asked[position-1].Free = true
	}
	return err
}
