package fetch

import (
	"context"
	"encoding/json"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// noPayloads is a payload limit that makes a query omit all payloads.
const noPayloads = -1

// read calls statement with payloadLimit, and sets the origin of the rows that it returns.
//
// A single payload that the server cannot send fails the whole query. In that case, read repeats
// the query without payloads and then fetches them one by one, up to maxBytes in total. The
// offending event is flagged as unreadable. It keeps its place in the queue, and becomes a dead
// letter when its turn comes.
func (s *Source) read(
	ctx context.Context,
	payloadLimit int64,
	maxBytes int,
	statement func(payloadLimit int64) ([]*queue.Row, error),
) ([]*queue.Row, error) {
	rows, err := statement(payloadLimit)
	if s.session.Rejected(err) && pgsession.Unsendable(err) {
		rows, err = statement(noPayloads)
		if err == nil {
			err = s.readPayloads(ctx, rows, maxBytes)
		}
	}
	for _, r := range rows {
		r.Origin = s.Origin
	}
	return rows, err
}

// readPayloads fetches the payloads of the deliverable rows individually, until maxBytes is used
// up.
func (s *Source) readPayloads(ctx context.Context, rows []*queue.Row, maxBytes int) error {
	for _, r := range rows {
		if r.State > queue.Due || maxBytes < 0 || ctx.Err() != nil {
			continue
		}
		err := s.session.Run(ctx, "read a payload", func(ctx context.Context) (err error) {
			r.Payload, err = s.session.Queries.ReadPayload(ctx, r.ID)
			if s.session.Rejected(err) && pgsession.Unsendable(err) {
				r.Payload = json.RawMessage("null")
				r.Unreadable = err
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
		maxBytes -= len(r.Payload)
	}
	return nil
}
