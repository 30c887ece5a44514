package cursor

import (
	"cmp"
	"math"
	"slices"
)

// watermark says below which id no event can appear any more. Ids are drawn before they are
// committed, so a fetch up to some id does not mean that everything below it has been seen.
//
// nextval holds a lock on the id sequence until its transaction ends. That gives an exact rule
// (ARCHITECTURE.md, "The fetch loop"): after a fetch that scanned up to M, read the transactions
// that hold the lock. When all of them have ended, and a fetch that started afterwards has been
// taken in, the watermark is M. M is never above what the sequence had given out by then: an id
// that is not from the sequence proves nothing. Its states:
//
//	resting     nothing to prove: the cursor has not moved beyond the watermark, or every id in between has been seen
//	waiting     M is chosen; some of the transactions that drew ids up to M are still open
//	confirming  they have all ended; the next fetch that starts will see whatever they committed
//
// A transaction that stays open for long is set apart: the watermark no longer waits for it. The
// loop then asks after each fetch whether it has ended: see [Cursor.Ended].
//
// It is pure: the loop tells it about fetches and about readings of the sequence.
type watermark struct {
	low        int64               // no unseen event at or below this id, except of transactions set apart
	drawn      int64               // the sequence's last value at the last reading
	candidate  int64               // M, where it is not resting
	holders    map[string]struct{} // waiting: transactions that have to end first
	confirming bool

	open  map[string]int64 // who held the lock at the last reading: none of the ids up to there is theirs
	looks int              // readings since M was chosen
	apart map[string]apart
}

// apart is a transaction that was set apart.
type apart struct {
	xid  string // by which a snapshot knows it
	from int64  // none of the ids up to there is its
}

// slowAfter is how many readings may find the same transaction open before it is set apart. A
// reading comes every 20 ms at most.
const slowAfter = 10

// rest ends a proof, done or given up, with nothing unseen at or below low.
func (w *watermark) rest(low int64) {
	*w = watermark{low: low, drawn: w.drawn, open: w.open, apart: w.apart}
}

// fetched takes in a fetch that started after the last call of any of watermark's methods.
func (w *watermark) fetched() {
	if w.confirming {
		w.rest(max(w.low, w.candidate))
	}
}

// complete takes in that every id up to cursor has been seen.
func (w *watermark) complete(cursor int64) {
	w.rest(max(w.low, cursor))
}

// wantsReading reports whether it can use a reading of the sequence now: the cursor has moved on,
// or it waits for some of the holders to end.
func (w *watermark) wantsReading(cursor int64) bool {
	return !w.confirming && (len(w.holders) > 0 || cursor > w.low)
}

// read takes in a reading of the sequence that started after a fetch that scanned up to cursor had
// ended: its last value, and the transactions that held its lock after that. It reports whether the
// sequence was set back: then nothing is known any more.
func (w *watermark) read(cursor, lastValue int64, now []string) (setBack bool) {
	if lastValue < w.drawn {
		*w = watermark{drawn: lastValue}
		return true
	}
	w.note(now)
	w.drawn = lastValue
	if len(w.holders) == 0 { // resting: choose M
		w.candidate = min(cursor, w.drawn)
		w.looks = 0
		if w.candidate <= w.low { // what the cursor has seen is not from the sequence
			w.rest(w.low)
			return false
		}
		w.holders = make(map[string]struct{}, len(now))
		for tx := range w.open {
			if _, known := w.apart[tx]; !known {
				w.holders[tx] = struct{}{}
			}
		}
	} else {
		w.looks++
		for tx := range w.holders {
			if _, there := w.open[tx]; !there {
				delete(w.holders, tx)
			}
		}
	}
	w.confirming = len(w.holders) == 0
	return false
}

// note takes in who holds the lock now. Who did not at the last reading has drawn only later ids.
func (w *watermark) note(now []string) {
	open := make(map[string]int64, len(now))
	for _, tx := range now {
		from, before := w.open[tx]
		if !before && w.open != nil {
			from = w.drawn
		}
		open[tx] = from
	}
	w.open = open
}

// slow returns the transactions that it has been waiting for too long.
func (w *watermark) slow() (list []string) {
	if w.looks >= slowAfter {
		for tx := range w.holders {
			list = append(list, tx)
		}
	}
	return list
}

// setApart has it wait no longer for the transactions whose xid is known.
func (w *watermark) setApart(xids map[string]string) {
	for tx, xid := range xids {
		if _, waits := w.holders[tx]; !waits {
			continue
		}
		if w.apart == nil {
			w.apart = make(map[string]apart)
		}
		w.apart[tx] = apart{xid, w.open[tx]}
		delete(w.holders, tx)
	}
	w.confirming = len(w.holders) == 0
}

// ended forgets transactions that were set apart. It returns above which id they may have
// committed events.
func (w *watermark) ended(xids []string) (from int64) {
	from = math.MaxInt64
	for tx, a := range w.apart {
		if slices.Contains(xids, a.xid) {
			from = min(from, a.from)
			delete(w.apart, tx)
		}
	}
	return from
}

// sure returns below which id nothing can appear, whoever ends.
func (w *watermark) sure() int64 {
	low := w.low
	for _, a := range w.apart {
		low = min(low, a.from)
	}
	return low
}

// rewind takes the watermark back to id, because something below was found or may appear.
func (w *watermark) rewind(id int64) {
	if id < w.low {
		w.rest(id)
	} else if id < w.candidate {
		w.rest(w.low)
	}
}

// Span is a range of ids, both ends included.
type Span struct{ First, Last int64 }

// gaps are the ids below the cursor that have not been seen, in rising order. An unpublished event
// in one of them is a late commit. Transactions that are rolled back leave gaps too.
type gaps []Span

// mostGaps bounds how many gaps are told apart for transactions that were set apart.
const mostGaps = 100_000

// passed takes in new rows after an id: the ids between them become gaps.
func (g *gaps) passed(after int64, ids []int64) {
	for _, id := range ids {
		if id > after+1 {
			*g = append(*g, Span{after + 1, id - 1})
		}
		after = id
	}
}

// find returns the first gap that does not end before id, and whether id is in it.
func (g gaps) find(id int64) (i int, in bool) {
	i, _ = slices.BinarySearchFunc(g, id, func(s Span, id int64) int { return cmp.Compare(s.Last, id) })
	return i, i < len(g) && g[i].First <= id
}

// fill takes in ids that have been seen late.
func (g *gaps) fill(ids []int64) {
	for _, id := range ids {
		i, in := g.find(id)
		if !in {
			continue
		}
		s := (*g)[i]
		rest := make([]Span, 0, 2)
		if s.First < id {
			rest = append(rest, Span{s.First, id - 1})
		}
		if id < s.Last {
			rest = append(rest, Span{id + 1, s.Last})
		}
		*g = slices.Replace(*g, i, i+1, rest...)
	}
}

// late returns those of the ids that are in a gap. Both are in rising order.
func (g gaps) late(ids []int64) (late []int64) {
	for _, id := range ids {
		if _, in := g.find(id); in {
			late = append(late, id)
		}
	}
	return late
}

// above returns the gaps above an id.
func (g gaps) above(id int64) gaps {
	i, in := g.find(id)
	if !in {
		return g[i:]
	}
	if g[i].Last == id {
		return g[i+1:]
	}
	list := slices.Clone(g[i:])
	list[0].First = id + 1
	return list
}

// trim forgets the gaps up to an id, and those above the cursor.
func (g *gaps) trim(low, cursor int64) {
	*g = g.above(low)
	i, in := g.find(cursor)
	if in {
		(*g)[i].Last = cursor
		i++
	}
	*g = (*g)[:i]
}

// thin makes one gap of each two if there are very many, with what was seen between them.
func (g *gaps) thin() {
	if len(*g) > mostGaps {
		merged := make(gaps, 0, len(*g)/2+1)
		for pair := range slices.Chunk(*g, 2) {
			merged = append(merged, Span{pair[0].First, pair[len(pair)-1].Last})
		}
		*g = merged
	}
}
