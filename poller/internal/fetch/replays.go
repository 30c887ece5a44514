package fetch

import (
	"context"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/replays"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/poller/internal/queue"
)

// noteReplays tells the handlers of owed events whether an operator has asked for them again:
// see package replays. Events of one action get the same origin.
func (s *Source) noteReplays(ctx context.Context, subscriber string, rows []*queue.Row) error {
	if len(rows) == 0 || s.replays == nil {
		return nil
	}
	p := eventsdb.ReplaysOfParams{Subscriber: subscriber}
	for _, r := range rows {
		p.Ids = append(p.Ids, r.ID)
	}
	return s.on.Ask(ctx, "look for replays", func(ctx context.Context) error {
		found, err := s.on.Queries.ReplaysOf(ctx, p)
		if errtext.SQLState(err) == errtext.InsufficientPrivilege { // a worker starts without this one
			s.replays = nil
			return nil
		}
		if len(s.replays) > maxReplays {
			clear(s.replays)
		}
		for _, f := range found {
			if s.replays[f.Action] == nil {
				o := *s.Origin
				o.Handling = replays.With(o.Handling, f.Action.String())
				s.replays[f.Action] = &o
			}
			rows[f.Position-1].Origin = s.replays[f.Action]
		}
		return err
	})
}

// maxReplays bounds how many actions a session remembers.
const maxReplays = 1000
