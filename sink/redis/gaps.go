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

// gapDetector logs an error if entries were trimmed from a stream before the consumer group read
// them. It relies on counters that were added in Redis 7.
type gapDetector struct {
	group  string
	log    zerolog.Logger
	logged repeats.Log
	// position counts, for each stream, the entries that the group has read or missed.
	position map[string]int64
}

// streamInfo holds the replies to XINFO STREAM and XINFO GROUPS.
type streamInfo struct {
	stream *client.XInfoStreamCmd
	groups *client.XInfoGroupsCmd
}

func queryStreamInfo(ctx context.Context, server client.StreamCmdable, stream string) streamInfo {
	return streamInfo{server.XInfoStream(ctx, stream), server.XInfoGroups(ctx, stream)}
}

// counts returns how many entries were removed from the stream, and how many the group has read.
func (info streamInfo) counts(group string) (removed, read int64, known bool) {
	i := slices.IndexFunc(info.groups.Val(), func(g client.XInfoGroup) bool { return g.Name == group })
	if i < 0 || info.stream.Err() != nil {
		return 0, 0, false
	}
	return info.stream.Val().EntriesAdded - info.stream.Val().Length, info.groups.Val()[i].EntriesRead, true
}

// begin records the group's initial position. A group that was just created has missed nothing.
func (g *gapDetector) begin(stream string, info streamInfo, created bool) {
	removed, read, _ := info.counts(g.group)
	if created {
		read = removed
	}
	g.position[stream] = read
}

// check detects missed entries before those in got, which have just been read.
func (g *gapDetector) check(got client.XStream, info streamInfo) {
	removed, read, known := info.counts(g.group)
	if !known {
		return
	}
	oldest := info.stream.Val().FirstEntry.ID
	n := int64(len(got.Messages))
	var missed int64
	if i := slices.IndexFunc(got.Messages, func(m client.XMessage) bool { return m.ID == oldest }); i >= 0 {
		missed = removed - int64(i) - g.position[got.Stream]
	} else if oldest == "" || entryIDLess(got.Messages[0].ID, oldest) {
		// All entries in got have been trimmed since they were read.
		missed = removed - n - g.position[got.Stream]
	}
	if missed > 0 && !g.logged.Lately(got.Stream, time.Now()) {
		g.log.Error().Str("stream", got.Stream).Int64("about", missed).Str("near_entry", got.Messages[0].ID).
			Msg("entries_missed: the stream was trimmed before they were read; raise maxlen, and let the sender send them again")
	}
	g.position[got.Stream] = max(read, g.position[got.Stream]+max(missed, 0)+n)
}

// entryIDLess reports whether the entry id a, such as 1700000000000-12, is lower than b.
func entryIDLess(a, b string) bool {
	return slices.CompareFunc(strings.Split(a, "-"), strings.Split(b, "-"), func(a, b string) int {
		return cmp.Or(len(a)-len(b), strings.Compare(a, b))
	}) < 0
}
