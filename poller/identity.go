package poller

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/db/eventsdb"
)

// An id does not name an event for good. A promoted standby gives the ids of the transactions that
// it lacks again, and so does a sequence that is restarted. So nothing is written about an event
// before its row is recognised: by its time and aggregate, and, on another server than the one that
// it was read from, by all that it has.

// origin says where rows were read. Many share one.
type origin struct {
	memory   *memory         // that has them
	server   time.Time       // when the server was started: a standby has another time
	handling context.Context // of their handlers
}

// loss says what has become of an event that the database does not have any more.
type loss int8

const (
	deleted  loss = iota + 1 // no row has its id
	reissued                 // another event has
)

// findLost returns those of some events that the database does not have any more.
func findLost(ctx context.Context, q *eventsdb.Queries, rows []*row) (map[*row]loss, error) {
	var p eventsdb.DoubtfulEventsParams
	for _, r := range rows {
		p.Ids, p.OccurredAts = append(p.Ids, r.id), append(p.OccurredAts, r.occurredAt)
		p.AggregateIds = append(p.AggregateIds, r.aggregate.ID[:]...)
		p.Servers = append(p.Servers, r.read().origin.server.UnixMicro())
		p.WithPayloads = append(p.WithPayloads, r.payload != nil && r.read().unreadable == nil)
	}
	doubtful, err := q.DoubtfulEvents(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("recognise events: %w", err)
	}
	lost := make(map[*row]loss)
	for _, d := range doubtful {
		r := rows[d.Position-1]
		switch digest := sha256.Sum256(r.payload); {
		case !d.There:
			lost[r] = deleted
		case !d.Alike, d.EventType != r.eventType, d.AggregateType != r.aggregate.Type, d.Digest != nil && !bytes.Equal(d.Digest, digest[:]):
			lost[r] = reissued
		}
	}
	return lost, nil
}

// markRecognised marks delivered events as published in one statement, if they were all read from
// this server. It reports whether that were all of the batch, which is in id order.
func markRecognised(ctx context.Context, q *eventsdb.Queries, batch []outcome, ids []int64, durable bool) (all bool, err error) {
	server := batch[0].row.origin.server
	p := eventsdb.MarkRecognisedParams{
		Ids: ids, Durable: durable, Server: pgtype.Timestamptz{Time: server, Valid: true}, Marks: make([]byte, 0, 24*len(batch)),
	}
	for _, o := range batch {
		if !o.row.origin.server.Equal(server) {
			return false, nil
		}
		p.Marks = binary.BigEndian.AppendUint64(p.Marks, uint64(o.row.occurredAt.Time.UnixMicro()-postgresEpoch))
		p.Marks = append(p.Marks, o.row.aggregate.ID[:]...)
	}
	n, err := q.MarkRecognised(ctx, p)
	return n == int64(len(batch)), err
}

// postgresEpoch is the year 2000 in microseconds since 1970: timestamptz_send counts from there.
const postgresEpoch = 946_684_800_000_000
