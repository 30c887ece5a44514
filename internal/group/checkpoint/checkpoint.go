package checkpoint

import (
	"context"
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// checkpoint is one subscriber's checkpoint, as last read or written.
type checkpoint struct {
	eventsdb.CheckpointsRow
	ids idSet // all ids if the stored checkpoint is not valid
}

// read returns the checkpoints of those subscribers that are registered. The server does not send
// the known ones again, unless they have changed. Their fields Swept and AboveSequence can
// therefore be outdated, and their subscribers may have been removed.
func read(ctx context.Context, q *eventsdb.Queries, sequence string, subscribers []string, known ...*checkpoint) (all []*checkpoint, err error) {
	p := eventsdb.CheckpointsParams{Names: subscribers, Sequence: sequence}
	latest := make(map[string]*checkpoint)
	for _, c := range known {
		latest[c.Name] = c
		p.KnownNames = append(p.KnownNames, c.Name)
		p.KnownValid = append(p.KnownValid, c.Valid)
		p.KnownUnread = append(p.KnownUnread, c.Unread)
		p.KnownSince = append(p.KnownSince, c.Since)
		p.KnownAnchorID = append(p.KnownAnchorID, c.AnchorID)
		p.KnownAnchorAt = append(p.KnownAnchorAt, c.AnchorAt)
	}
	rows, err := q.Checkpoints(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("read the checkpoints: %w", err)
	}
	for _, row := range rows {
		c := &checkpoint{CheckpointsRow: row}
		for bounds := range slices.Chunk(row.Bounds, 2) {
			if bounds[0] <= bounds[1] { // Otherwise the range has no valid id.
				c.ids = append(c.ids, idrange.Span{First: bounds[0], Last: bounds[1]})
			}
		}
		if !row.Valid {
			c.ids = allIDs()
		}
		latest[c.Name] = c
	}
	for _, name := range subscribers {
		if c, registered := latest[name]; registered {
			all = append(all, c)
		}
	}
	return all, nil
}

// anchor returns the id of the anchor, or BeforeAll if the checkpoint is not valid.
func (c checkpoint) anchor() int64 {
	if !c.Valid {
		return BeforeAll
	}
	return c.AnchorID
}

// shrunk returns c without those of the scanned ids that need no more reading. It keeps all ids
// above the anchor, because a restored sequence continues from the newest event.
func (c checkpoint) shrunk(scanned idSet, found slice) checkpoint {
	c.AnchorID = c.anchor()
	if found.NewestID > c.AnchorID && scanned.contains(found.NewestID) {
		c.AnchorID = found.NewestID
		c.AnchorAt = found.NewestAt
	}
	finished := scanned.upTo(c.AnchorID).without(found.unmarked[c.Name])
	if rest := c.ids.without(finished); len(rest) <= max(maxRanges, len(c.ids)) {
		c.ids = rest
	}
	c.Unread = c.ids.String()
	c.Valid = !slices.Equal(c.ids, allIDs())
	return c
}

// addChange makes p replace the checkpoint was with next.
func addChange(p *eventsdb.SaveCheckpointsParams, was, next checkpoint) {
	p.Names = append(p.Names, was.Name)
	p.WasValid = append(p.WasValid, was.Valid)
	p.WasUnread = append(p.WasUnread, was.Unread)
	p.WasAnchorID = append(p.WasAnchorID, was.AnchorID)
	p.WasSince = append(p.WasSince, was.Since)
	p.Unread = append(p.Unread, next.Unread)
	p.AnchorID = append(p.AnchorID, next.AnchorID)
	p.AnchorAt = append(p.AnchorAt, next.AnchorAt)
}
