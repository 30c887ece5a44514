package cursor

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/outbox/outbox/internal/lib/idrange"
)

// watermark computes the id at or below which no more events can appear. Ids are allocated before
// their transactions commit, so a fetch up to some id may have missed lower ones.
//
// The proof relies on nextval, which holds a lock on the id sequence until its transaction ends:
//
//  1. After a fetch, take the cursor's position as the candidate, and read who holds that lock.
//  2. Wait until all of those transactions have ended.
//  3. Confirm with one more fetch, which sees everything that they have committed.
//
// The candidate then becomes the watermark. It never exceeds the sequence's last value, because the
// lock proves nothing about higher ids. No proof is needed if the cursor has left no gaps.
//
// A transaction that stays open for long is detached: step 2 no longer waits for it. The fetch loop
// then checks after each fetch whether it has ended; see [Cursor.Detached].
type watermark struct {
	low       int64 // the watermark; only detached transactions can commit below it
	lastValue int64 // the sequence's last value at the latest read

	// These fields describe the proof in progress.
	candidate  int64
	awaited    map[string]struct{} // the transactions that step 2 is waiting for
	confirming bool                // the proof is in step 3
	reads      int                 // sequence reads since step 1

	// open maps each transaction that held the lock at the latest read to an exclusive lower bound
	// on the event ids that the transaction has allocated.
	open     map[string]int64
	detached map[string]detachedTx
}

// detachedTx is a long-running transaction that the watermark does not wait for.
type detachedTx struct {
	xid  string
	from int64 // all ids that the transaction has allocated are above this one
}

// slowAfterReads is the number of sequence reads after which an open transaction counts as
// long-running. Under load, reads are at least 20 ms apart.
const slowAfterReads = 10

// reset sets the watermark to low, and ends any proof in progress.
func (w *watermark) reset(low int64) {
	*w = watermark{low: low, lastValue: w.lastValue, open: w.open, detached: w.detached}
}

// recordFetch completes a proof that is in step 3. The fetch must have started after the previous
// call to any method of w.
func (w *watermark) recordFetch() {
	if w.confirming {
		w.reset(max(w.low, w.candidate))
	}
}

// advanceTo raises the watermark without a proof, because every id up to cursor has been seen.
func (w *watermark) advanceTo(cursor int64) {
	w.reset(max(w.low, cursor))
}

// needsRead reports whether a read of the sequence would start or advance a proof.
func (w *watermark) needsRead(cursor int64) bool {
	return !w.confirming && (len(w.awaited) > 0 || cursor > w.low)
}

// recordRead applies a read of the sequence, which must have started after the fetch up to cursor
// had finished. holders must have been read after lastValue. It reports whether the sequence was
// set back, which resets the watermark to 0.
func (w *watermark) recordRead(cursor, lastValue int64, holders []string) (setBack bool) {
	if lastValue < w.lastValue {
		*w = watermark{lastValue: lastValue}
		return true
	}
	w.trackHolders(holders)
	w.lastValue = lastValue
	if len(w.awaited) == 0 { // Start a new proof.
		w.candidate = min(cursor, w.lastValue)
		w.reads = 0
		if w.candidate <= w.low { // The cursor has only passed ids above the sequence.
			w.reset(w.low)
			return false
		}
		w.awaited = make(map[string]struct{}, len(holders))
		for tx := range w.open {
			if _, isDetached := w.detached[tx]; !isDetached {
				w.awaited[tx] = struct{}{}
			}
		}
	} else {
		w.reads++
		for tx := range w.awaited {
			if _, stillOpen := w.open[tx]; !stillOpen {
				delete(w.awaited, tx)
			}
		}
	}
	w.confirming = len(w.awaited) == 0
	return false
}

// trackHolders updates w.open. A transaction that did not hold the lock at the previous read can
// only have ids above that read's last value.
func (w *watermark) trackHolders(holders []string) {
	open := make(map[string]int64, len(holders))
	for _, tx := range holders {
		from, known := w.open[tx]
		if !known && w.open != nil {
			from = w.lastValue
		}
		open[tx] = from
	}
	w.open = open
}

// slow returns the transactions that the proof has been waiting for too long.
func (w *watermark) slow() (list []string) {
	if w.reads >= slowAfterReads {
		list = slices.Collect(maps.Keys(w.awaited))
	}
	return list
}

// detach stops waiting for the given lock holders. xids maps each holder to its transaction id.
func (w *watermark) detach(xids map[string]string) {
	for tx, xid := range xids {
		if _, isAwaited := w.awaited[tx]; !isAwaited {
			continue
		}
		if w.detached == nil {
			w.detached = make(map[string]detachedTx)
		}
		w.detached[tx] = detachedTx{xid, w.open[tx]}
		delete(w.awaited, tx)
	}
	w.confirming = len(w.awaited) == 0
}

// removeDetached forgets detached transactions that have ended. It returns the id above which they
// may have committed events.
func (w *watermark) removeDetached(xids []string) (from int64) {
	from = math.MaxInt64
	for tx, detached := range w.detached {
		if slices.Contains(xids, detached.xid) {
			from = min(from, detached.from)
			delete(w.detached, tx)
		}
	}
	return from
}

// safe returns the watermark, lowered to allow for commits by detached transactions.
func (w *watermark) safe() int64 {
	low := w.low
	for _, tx := range w.detached {
		low = min(low, tx.from)
	}
	return low
}

// rewind lowers the watermark to at most id, and abandons a proof whose candidate is above id.
func (w *watermark) rewind(id int64) {
	if id < w.low {
		w.reset(id)
	} else if id < w.candidate {
		w.reset(w.low)
	}
}

// gaps holds the ids below the cursor that no fetch has returned, in ascending order. Their
// transactions are still open, have committed since, or have rolled back.
type gaps []idrange.Span

// addMissing records the gaps that a fetch has left. The fetch started above the id after, and
// returned ids in ascending order.
func (g *gaps) addMissing(after int64, ids []int64) {
	for _, id := range ids {
		if id > after+1 {
			*g = append(*g, idrange.Span{First: after + 1, Last: id - 1})
		}
		after = id
	}
}

// find returns the index of the first gap that ends at or after id, and whether it contains id.
func (g gaps) find(id int64) (i int, in bool) {
	i, _ = slices.BinarySearchFunc(g, id, func(s idrange.Span, id int64) int { return cmp.Compare(s.Last, id) })
	return i, i < len(g) && g[i].First <= id
}

// fill removes ids from the gaps, splitting them as needed.
func (g *gaps) fill(ids []int64) {
	for _, id := range ids {
		i, in := g.find(id)
		if !in {
			continue
		}
		s := (*g)[i]
		rest := make([]idrange.Span, 0, 2)
		if s.First < id {
			rest = append(rest, idrange.Span{First: s.First, Last: id - 1})
		}
		if id < s.Last {
			rest = append(rest, idrange.Span{First: id + 1, Last: s.Last})
		}
		*g = slices.Replace(*g, i, i+1, rest...)
	}
}

// late returns those of ids that lie in a gap, in their original order.
func (g gaps) late(ids []int64) (late []int64) {
	for _, id := range ids {
		if _, in := g.find(id); in {
			late = append(late, id)
		}
	}
	return late
}

// above returns the parts of the gaps above id. The result may share memory with g.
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

// trim keeps only the ids in (low, cursor].
func (g *gaps) trim(low, cursor int64) {
	*g = g.above(low)
	i, in := g.find(cursor)
	if in {
		(*g)[i].Last = cursor
		i++
	}
	*g = (*g)[:i]
}
