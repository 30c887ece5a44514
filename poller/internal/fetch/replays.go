package fetch

import (
	"context"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/replays"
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
	p := eventsdb.ReplaysOfParams{Subscriber: subscriber}
	for _, r := range rows {
		p.Ids = append(p.Ids, r.ID)
	}
	return s.session.Run(ctx, "look for replays", func(ctx context.Context) error {
		found, err := s.session.Queries.ReplaysOf(ctx, p)
		if errtext.SQLState(err) == errtext.InsufficientPrivilege {
			// This privilege is optional for a worker. Do not ask again on this session.
			s.replays = nil
			return nil
		}
		if len(s.replays) > maxReplays {
			clear(s.replays)
		}
		for _, f := range found {
			if s.replays[f.Action] == nil {
				origin := *s.Origin
				origin.HandlerContext = replays.With(origin.HandlerContext, f.Action.String())
				s.replays[f.Action] = &origin
			}
			rows[f.Position-1].Origin = s.replays[f.Action]
		}
		return err
	})
}

// maxReplays is the number of cached actions above which the cache is cleared.
const maxReplays = 1000
