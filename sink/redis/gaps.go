package redis

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/repeats"
)

// gaps logs entries that were trimmed before the group read them. It needs the counts of Redis 7.
type gaps struct {
	group  string
	log    zerolog.Logger
	logged repeats.Log
	passed map[string]int64 // how many entries of each stream the group has read or missed
}

// counts are the server's answers about a stream and its groups.
type counts struct {
	stream *client.XInfoStreamCmd
	groups *client.XInfoGroupsCmd
}

func askCounts(ctx context.Context, server client.StreamCmdable, stream string) counts {
	return counts{server.XInfoStream(ctx, stream), server.XInfoGroups(ctx, stream)}
}

// of returns how many entries the stream has lost, and how many a group has read.
func (c counts) of(group string) (removed, read int64, known bool) {
	i := slices.IndexFunc(c.groups.Val(), func(g client.XInfoGroup) bool { return g.Name == group })
	if i < 0 || c.stream.Err() != nil {
		return 0, 0, false
	}
	return c.stream.Val().EntriesAdded - c.stream.Val().Length, c.groups.Val()[i].EntriesRead, true
}

// begin notes where the group stands. A new group has missed nothing.
func (g *gaps) begin(stream string, c counts, created bool) {
	removed, read, _ := c.of(g.group)
	if created {
		read = removed
	}
	g.passed[stream] = read
}

// check looks for a gap in front of entries that have just been read.
func (g *gaps) check(got client.XStream, c counts) {
	removed, read, known := c.of(g.group)
	if !known {
		return
	}
	oldest := c.stream.Val().FirstEntry.ID
	n := int64(len(got.Messages))
	var missed int64
	if i := slices.IndexFunc(got.Messages, func(m client.XMessage) bool { return m.ID == oldest }); i >= 0 {
		missed = removed - int64(i) - g.passed[got.Stream]
	} else if oldest == "" || before(got.Messages[0].ID, oldest) { // all have been trimmed since
		missed = removed - n - g.passed[got.Stream]
	}
	if missed > 0 && !g.logged.Lately(got.Stream, time.Now()) {
		g.log.Error().Str("stream", got.Stream).Int64("about", missed).Str("near_entry", got.Messages[0].ID).
			Msg("entries_missed: the stream was trimmed before they were read; raise maxlen, and let the sender send them again")
	}
	g.passed[got.Stream] = max(read, g.passed[got.Stream]+max(missed, 0)+n)
}

// before compares the ids of two entries, such as 1700000000000-12.
func before(a, b string) bool {
	return slices.CompareFunc(strings.Split(a, "-"), strings.Split(b, "-"), func(a, b string) int {
		return cmp.Or(len(a)-len(b), strings.Compare(a, b))
	}) < 0
}
