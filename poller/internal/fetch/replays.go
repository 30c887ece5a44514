package fetch

import (
	"context"

	"github.com/outbox/outbox/internal/group/reasons"
	"github.com/outbox/outbox/internal/lib/handlerctx"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/poller/internal/queue"
)

// tagReplays finds the rows that an operator has asked to deliver again, and adds the id of the
// operator's action to their handler context; see package replays. Rows of the same action share
// one [queue.Origin].
func (s *Source) tagReplays(ctx context.Context, subscriber string, rows []*queue.Row) error {
	if len(rows) == 0 || s.replays == nil {
		return nil
	}
	ids := make([]int64, len(rows))
	for i, r := range rows {
		ids[i] = r.ID
	}
	return s.session.Run(ctx, "look for replays", func(ctx context.Context) error {
		requests, err := reasons.Requests(ctx, s.session.Queries, subscriber, ids)
		if errtext.SQLState(err) == errtext.InsufficientPrivilege {
			// This privilege is optional for a worker. Do not ask again on this session.
			s.replays = nil
			return nil
		}
		if len(s.replays) > maxReplays {
			clear(s.replays)
		}
		for _, r := range rows {
			request, requested := requests[r.ID]
			if !requested {
				continue
			}
			if s.replays[request.Action] == nil {
				origin := *s.Origin
				origin.HandlerContext = handlerctx.WithReplay(origin.HandlerContext, request.Action.String())
				s.replays[request.Action] = &origin
			}
			r.Origin = s.replays[request.Action]
		}
		return err
	})
}

// maxReplays is the number of cached actions above which the cache is cleared.
const maxReplays = 1000
