package checkpoint

import (
	"context"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// search is one subscriber's part in a scan for unmarked events.
type search struct {
	*checkpoint
	rest idSet // the ids that are still to be scanned
	// fruitless counts the slices since the checkpoint last shrank. A slice counts only by this
	// search's share of its ids, so that another subscriber's backlog cannot end the search.
	fruitless float64
}

// newSearch leaves out the highest id, at which a range cannot end.
func newSearch(c *checkpoint, ids idSet) *search {
	return &search{checkpoint: c, rest: ids.upTo(math.MaxInt64 - 1)}
}

func unfinished(searches []*search) []*search {
	return slices.DeleteFunc(slices.Clone(searches), func(s *search) bool { return len(s.rest) == 0 })
}

// scope says which events a scan reads.
type scope int

const (
	allEvents scope = iota
	unpublishedEvents
)

// slice is the result of one scan.
type slice struct {
	eventsdb.ScanUnmarkedRow
	size float64 // the number of ids that were scanned
	// unmarked has, by subscriber, the ids from the first to the last unmarked event of each block.
	unmarked map[string]idSet
}

// scan reads about the given number of rows, at the lowest ids that any of the unfinished searches
// has left. It takes one statement, and reads an event once for all searches.
func scan(ctx context.Context, q *eventsdb.Queries, searches []*search, of scope, rows int64) (slice, error) {
	if len(searches) == 0 {
		return slice{}, nil
	}
	p := eventsdb.ScanUnmarkedParams{OnlyUnpublished: of == unpublishedEvents, Most: int32(rows)}
	var spans []idrange.Span
	wanted := make(map[string]idSet)
	for _, s := range searches {
		p.Names = append(p.Names, s.Name)
		p.Sinces = append(p.Sinces, s.Since)
		p.Wanted = append(p.Wanted, s.rest.String())
		spans = append(spans, s.rest...)
		wanted[s.Name] = s.rest
	}
	ids := unite(spans)
	p.Ids = ids.String()
	timeout.Progress(ctx)
	row, err := q.ScanUnmarked(ctx, p)
	if err != nil {
		return slice{}, err
	}

	found := slice{ScanUnmarkedRow: row, size: ids.upTo(row.Reached).size(), unmarked: make(map[string]idSet)}
	for i, name := range row.Subscribers {
		if s, ok := spanOfBits(row.Blocks[i], row.Unmarked[i], wanted[name]); ok {
			found.unmarked[name] = append(found.unmarked[name], s)
		}
	}
	for name, spans := range found.unmarked {
		found.unmarked[name] = unite(spans)
	}
	for _, place := range row.Stalled {
		s := searches[place]
		found.unmarked[s.Name] = s.rest.upTo(row.Reached)
	}
	return found, nil
}

// spanOfBits returns the first and the last of ids whose bits are set in a block, if there are any.
func spanOfBits(block int64, bits []byte, ids idSet) (s idrange.Span, ok bool) {
	base := block * idrange.BlockSize
	isSet := func(i int64) bool { return bits[i/8]&(0x80>>(i%8)) != 0 && ids.contains(base+i) }
	first := int64(0)
	last := int64(idrange.BlockSize - 1)
	for first <= last && !isSet(first) {
		first++
	}
	for first < last && !isSet(last) {
		last--
	}
	return idrange.Span{First: base + first, Last: base + last}, first <= last
}
