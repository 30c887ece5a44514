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

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/poller/internal/queue"
)

// An id does not name an event for good. A promoted standby gives the ids of the transactions that
// it lacks again, and so does a sequence that is restarted. So nothing is written about an event
// before its row is recognised: by its time and aggregate, and, on another server than the one that
// it was read from, by all that it has.

// Loss says what has become of an event that the database does not have any more.
type Loss int8

const (
	Deleted  Loss = iota + 1 // no row has its id
	Reissued                 // another event has
)

// FindLost returns those of some events that the database does not have any more.
func FindLost(ctx context.Context, q *eventsdb.Queries, rows []*queue.Row) (map[*queue.Row]Loss, error) {
	var p eventsdb.DoubtfulEventsParams
	for _, r := range rows {
		p.Ids = append(p.Ids, r.ID)
		p.OccurredAts = append(p.OccurredAts, r.OccurredAt)
		p.AggregateIds = append(p.AggregateIds, r.Aggregate.ID[:]...)
		p.Servers = append(p.Servers, r.Origin.Server.UnixMicro())
		p.WithPayloads = append(p.WithPayloads, !r.Unwanted && r.Unreadable == nil)
	}
	doubtful, err := q.DoubtfulEvents(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("recognise events: %w", err)
	}
	lost := make(map[*queue.Row]Loss)
	for _, d := range doubtful {
		r := rows[d.Position-1]
		switch digest := sha256.Sum256(r.Payload); {
		case !d.There:
			lost[r] = Deleted
		case !d.Alike, d.EventType != r.EventType, d.AggregateType != r.Aggregate.Type, d.Digest != nil && !bytes.Equal(d.Digest, digest[:]):
			lost[r] = Reissued
		}
	}
	return lost, nil
}

// identities is how a statement recognises the events of a batch that is in id order: see the query
// MarkRecognised.
type identities struct {
	ids    []int64
	marks  []byte
	server pgtype.Timestamptz // the zero time if the rows disagree: then none is recognised
}

func identify(batch []queue.Outcome, lost map[*queue.Row]Loss) identities {
	is := identities{
		ids: make([]int64, 0, len(batch)), marks: make([]byte, 0, markBytes*len(batch)),
		server: pgtype.Timestamptz{Time: batch[0].Row.Origin.Server, Valid: true},
	}
	var last *queue.Row
	for _, o := range batch {
		r := o.Row
		if lost[r] != 0 {
			continue
		}
		twice := last != nil && last.ID == r.ID // for several subscribers
		if !r.Origin.Server.Equal(is.server.Time) || twice && (last.Aggregate.ID != r.Aggregate.ID || sent(last.OccurredAt) != sent(r.OccurredAt)) {
			is.server.Time = time.Time{}
		}
		last = r
		if !twice {
			is.ids = append(is.ids, r.ID)
			is.marks = append(binary.BigEndian.AppendUint64(is.marks, uint64(sent(r.OccurredAt))), r.Aggregate.ID[:]...)
		}
	}
	return is
}

// runs returns the ids as runs of consecutive ones: the server reads a run with one lookup.
func (is identities) runs() (first, last []int64) {
	for _, id := range is.ids {
		if n := len(last); n > 0 && last[n-1]+1 == id {
			last[n-1] = id
		} else {
			first = append(first, id)
			last = append(last, id)
		}
	}
	return first, last
}

const (
	markBytes = 24
	// denseFrom is the size of a batch from which a range pays for its dearer plan.
	denseFrom = 64
)

// byOffset returns a mark for each id from the first to the last, or nil if the batch is small or
// has less than half of those ids. The other ids get a time beyond PostgreSQL's last year.
func (is identities) byOffset() []byte {
	n := len(is.ids)
	if n < denseFrom || uint64(is.ids[n-1]-is.ids[0]) >= uint64(2*n) {
		return nil
	}
	none := binary.BigEndian.AppendUint64(make([]byte, 0, markBytes), math.MaxInt64-1)[:markBytes]
	marks := bytes.Repeat(none, int(is.ids[n-1]-is.ids[0])+1)
	for i, id := range is.ids {
		copy(marks[(id-is.ids[0])*markBytes:], is.marks[i*markBytes:][:markBytes])
	}
	return marks
}

// sent returns the number that timestamptz_send makes of a time. NULL counts as -infinity.
func sent(at pgtype.Timestamptz) int64 {
	switch {
	case at.InfinityModifier == pgtype.Infinity:
		return math.MaxInt64
	case at.InfinityModifier == pgtype.NegativeInfinity || !at.Valid:
		return math.MinInt64
	}
	return at.Time.UnixMicro() - postgresEpoch
}

// postgresEpoch is the year 2000 in microseconds since 1970: timestamptz_send counts from there.
const postgresEpoch = 946_684_800_000_000
