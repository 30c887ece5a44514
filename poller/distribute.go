package poller

import (
	"math"
	"slices"

	"github.com/outbox/outbox/poller/internal/queue"
)

// offer is one reader's part of the rows of a fetch.
type offer struct {
	reader *reader
	ids    []int64 // the rows that the reader needs, in ascending order

	// These are the results of [fetchLoop.distribute].
	taken   int  // how many of ids the reader has consumed
	stopped bool // the next row has no payload or no room, so the reader must fetch it again
	fresh   int  // the wanted events that were new to the reader

	wanted  []*queue.Row // consumed, but not yet queued
	bytes   int          // the size of all consumed rows that are wanted
	checkAt int          // the value of bytes at which the reader's room must be read again
}

// distribute queues each row for the readers that want its type, and skips it once for all others.
// rows must be in id order. It returns the number of events that were new to the first reader.
//
// An event is skipped before any later one is queued, so that no later outcome overtakes the skip.
func (l *fetchLoop) distribute(rows []*queue.Row, offers []offer) (fresh int) {
	payloadBytes := meanPayloadSize(rows)
	shared := len(offers) > 1
	var audience []int
	for i, row := range rows {
		if i == 0 || row.EventType != rows[i-1].EventType {
			audience = l.cfg.Audience(row.EventType)
		}
		if shared && len(audience) > 1 {
			row.ShareDecoding()
		}
		var skippers queue.Subscribers
		for j := range offers {
			o := &offers[j]
			if o.stopped || o.taken == len(o.ids) || o.ids[o.taken] != row.ID {
				continue
			}
			o.taken++
			switch {
			case !o.reader.isPending(row):
			case slices.Contains(audience, o.reader.index):
				fits := o.checkRoom()
				if !fits {
					continue
				}
				own := copyIf(shared, row)
				l.assign(o.reader, own, audience)
				o.add(own)
			default:
				if skippers == nil {
					skippers = queue.NewSubscribers(len(l.readers))
				}
				skippers.Add(o.reader.index)
			}
		}
		if skippers == nil {
			continue
		}
		byFirst := skippers.Has(offers[0].reader.index)
		isNew := l.skip(copyIf(shared, row), audience, skippers)
		if isNew && byFirst {
			fresh++
		}
	}
	copies := 0
	for j := range offers {
		o := &offers[j]
		o.reader.recordPayloadSize(payloadBytes)
		o.flush()
		if o.taken > 0 {
			o.reader.queuedPerRow = o.fresh * (payloadBytes + queue.RowOverhead) / o.taken
		}
		copies += o.fresh
	}
	l.copiesPerRow = copies / max(1, len(rows))
	return fresh + offers[0].fresh
}

// checkRoom stops the reader before its current row if it has used up its room in the shared
// memory. A reader's first wanted row always fits.
func (o *offer) checkRoom() (fits bool) {
	if o.bytes < o.checkAt {
		return true
	}
	o.flush() // Events that the lanes defer take no room.
	_, room, limited := o.reader.lanes.Room()
	switch {
	case !limited:
		o.checkAt = math.MaxInt
	case room > 0 || o.bytes == 0:
		o.checkAt = o.bytes + room
	default:
		o.taken--
		o.stopped = true
	}
	return !o.stopped
}

// copyIf returns a copy of row if several readers share it.
func copyIf(shared bool, row *queue.Row) *queue.Row {
	if shared {
		return new(*row)
	}
	return row
}

// add collects a wanted row. The lanes can refuse only a row without a payload, so add offers such
// a row at once, to learn whether the reader stops there.
func (o *offer) add(row *queue.Row) {
	o.wanted = append(o.wanted, row)
	o.bytes += len(row.Payload) + queue.RowOverhead
	if row.Payload == nil {
		o.flush()
	}
}

// flush queues the collected rows.
func (o *offer) flush() {
	if len(o.wanted) == 0 {
		return
	}
	taken, fresh := o.reader.lanes.OfferPage(o.wanted)
	o.fresh += fresh
	if taken < len(o.wanted) {
		o.taken--
		o.stopped = true
	}
	o.wanted = o.wanted[:0]
}

// skip marks row as done for skippers, and reports whether the event was new to any of them.
func (l *fetchLoop) skip(row *queue.Row, audience []int, skippers queue.Subscribers) (isNew bool) {
	setUnwanted(row, audience)
	return l.memory.Skip(row, skippers)
}

// isPending reports whether a fetched row is a first delivery or a skip for the reader.
//
// rule:pending
func (r *reader) isPending(row *queue.Row) bool {
	return row.State == queue.Pending && !row.PublishedAt.Before(r.since)
}

// assign fills in the fields of row that depend on the subscriber.
func (l *fetchLoop) assign(r *reader, row *queue.Row, audience []int) {
	row.Subscriber = r.index
	row.Blocked = slices.Contains(row.BlockedFor, r.Name)
	if !slices.Contains(audience, r.index) {
		setUnwanted(row, audience)
	}
}

// setUnwanted flags a row whose type the subscriber does not subscribe to. Only an event without
// any subscriber keeps its payload, for [Config.Unclaimed].
func setUnwanted(row *queue.Row, audience []int) {
	row.Unwanted = true
	row.Unclaimed = len(audience) == 0
	if row.Payload == nil || !row.Unclaimed {
		row.Payload = noPayload
	}
}

// noPayload replaces the payload of an unwanted event. A nil payload would mean "not read yet".
var noPayload = []byte("null")
