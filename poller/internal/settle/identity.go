package settle

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// An id does not identify an event permanently. A promoted standby reuses the ids of transactions
// that it never received, and a restarted sequence reuses ids too. So an outcome is written only if
// the row is recognised as the event that was fetched. The check compares a fingerprint:
// occurred_at and aggregate_id. If the server has changed since the fetch, it also compares the
// types and the payload.

// Loss says why an outcome is not written. Zero means that it is.
type Loss int8

const (
	Deleted     Loss = iota + 1 // no row has the id
	Reissued                    // a different event has the id
	Consumed                    // the success has no receipt, because the event is already delivered
	Uncommitted                 // the success has no receipt, and the event is undelivered
	Behind                      // an earlier success of the lane is Uncommitted
	Stale                       // the retry's event was fetched before the server restarted
)

// FindLost returns the rows whose events no longer exist in the database.
func FindLost(ctx context.Context, q *eventsdb.Queries, rows []*queue.Row) (map[*queue.Row]Loss, error) {
	var p eventsdb.DoubtfulEventsParams
	for _, r := range rows {
		p.Ids = append(p.Ids, r.ID)
		p.OccurredAts = append(p.OccurredAts, r.OccurredAt)
		p.AggregateIds = append(p.AggregateIds, r.Aggregate.ID[:]...)
		p.Servers = append(p.Servers, r.Origin.ServerStart.UnixMicro())
		p.WithPayloads = append(p.WithPayloads, !r.Unwanted && r.Unreadable == nil)
	}
	doubtful, err := q.DoubtfulEvents(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("recognise events: %w", err)
	}

	lost := make(map[*queue.Row]Loss)
	for _, d := range doubtful {
		r := rows[d.Position-1]
		digest := sha256.Sum256(r.Payload)
		sameTypes := d.EventType == r.EventType && d.AggregateType == r.Aggregate.Type
		samePayload := d.Digest == nil || bytes.Equal(d.Digest, digest[:])
		switch {
		case !d.There:
			lost[r] = Deleted
		case !d.Alike || !sameTypes || !samePayload:
			lost[r] = Reissued
		}
	}
	return lost, nil
}

// identities holds the parameters with which a statement recognises the events of a batch: see the
// function events.outbox_settle.
type identities struct {
	ids          []int64 // ascending, without duplicates
	fingerprints []byte  // fingerprintSize bytes for each id
	// server is the start time of the server that the rows came from. If they came from different
	// servers, or one id has two fingerprints, server is the zero time, so that the statement
	// recognises none of the rows.
	server pgtype.Timestamptz
}

// identify returns the identities of the events in batch, except for the lost ones. batch must be
// non-empty and in id order.
func identify(batch []queue.Outcome, lost map[*queue.Row]Loss) identities {
	events := identities{
		ids:          make([]int64, 0, len(batch)),
		fingerprints: make([]byte, 0, fingerprintSize*len(batch)),
		server:       pgtype.Timestamptz{Time: batch[0].Row.Origin.ServerStart, Valid: true},
	}
	var previous *queue.Row
	for _, o := range batch {
		r := o.Row
		if lost[r] != 0 {
			continue
		}
		// An event appears once for each of its subscribers.
		duplicate := previous != nil && previous.ID == r.ID
		if !r.Origin.ServerStart.Equal(events.server.Time) || (duplicate && !sameFingerprint(previous, r)) {
			events.server.Time = time.Time{}
		}
		previous = r
		if !duplicate {
			events.ids = append(events.ids, r.ID)
			events.fingerprints = binary.BigEndian.AppendUint64(events.fingerprints, uint64(wireTime(r.OccurredAt)))
			events.fingerprints = append(events.fingerprints, r.Aggregate.ID[:]...)
		}
	}
	return events
}

func sameFingerprint(a, b *queue.Row) bool {
	return a.Aggregate.ID == b.Aggregate.ID && wireTime(a.OccurredAt) == wireTime(b.OccurredAt)
}

// ranges groups the ids into ranges of consecutive ids, from first[i] to last[i]. The server reads
// each range with one index lookup.
func (events identities) ranges() (first, last []int64) {
	for _, id := range events.ids {
		if n := len(last); n > 0 && last[n-1]+1 == id {
			last[n-1] = id
		} else {
			first = append(first, id)
			last = append(last, id)
		}
	}
	return first, last
}

// fingerprintSize is 8 bytes of occurred_at plus 16 bytes of aggregate_id.
const fingerprintSize = 24

// wireTime returns a timestamp in PostgreSQL's binary form, as timestamptz_send does. It treats
// NULL as -infinity.
func wireTime(at pgtype.Timestamptz) int64 {
	switch {
	case at.InfinityModifier == pgtype.Infinity:
		return math.MaxInt64
	case at.InfinityModifier == pgtype.NegativeInfinity || !at.Valid:
		return math.MinInt64
	}
	return at.Time.UnixMicro() - postgresEpoch
}

// postgresEpoch is 2000-01-01, the origin of PostgreSQL's timestamps, in Unix microseconds.
const postgresEpoch = 946_684_800_000_000
