package fetch

import (
	"context"
	"encoding/json"

	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/queue"
)

// noPayloads is the share of bytes with which a statement reads no payload.
const noPayloads = -1

// read runs a statement that returns events, and gives it a share of bytes for their payloads.
//
// One payload that the server cannot send fails the whole statement. Then the statement runs
// without payloads, which follow one by one, up to maxBytes. An event whose payload fails alone
// takes its turn in its lane, and becomes a dead letter there.
func (s *Source) read(ctx context.Context, share int64, maxBytes int, statement func(share int64) ([]*queue.Row, error)) ([]*queue.Row, error) {
	rows, err := statement(share)
	if s.on.Refused(err) && pgsession.Unsendable(err) {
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

func (s *Source) readPayloads(ctx context.Context, rows []*queue.Row, maxBytes int) error {
	for _, r := range rows {
		if r.State > queue.Due || maxBytes < 0 || ctx.Err() != nil {
			continue
		}
		err := s.on.Ask(ctx, "read a payload", func(ctx context.Context) (err error) {
			r.Payload, err = s.on.Queries.ReadPayload(ctx, r.ID)
			if s.on.Refused(err) && pgsession.Unsendable(err) {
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
