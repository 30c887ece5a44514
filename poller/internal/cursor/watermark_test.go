package cursor

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/idrange"
)

func TestWatermark(t *testing.T) {
	t.Parallel()
	scenario(t, "without gaps it follows the position", func(_ *testing.T, r *reader) {
		r.fetch(1, 2, 3)
		r.expectWatermark(3, "every id has been seen")
		r.expectNeeds(needs{}, "there is nothing to prove")
	})
	scenario(t, "without holders it takes a fetch that starts after the reading", func(t *testing.T, r *reader) {
		r.fetch(1, 3)
		r.expectNeeds(needs{sequenceRead: true}, "id 2 is a gap")
		r.RecordSequence(3, nil)
		r.expectWatermark(0, "id 2 may have been committed since the fetch")
		r.expectNeeds(needs{fetch: true}, "id 2 may have been committed since the fetch")
		r.fetch()
		r.expectWatermark(3, "id 2 was rolled back")
		r.expectNeeds(needs{}, "the proof is complete")
		expect.List(t, "late commits", r.LateCommits([]int64{2}), nil, "gaps below the watermark are dropped")
	})
	scenario(t, "it waits for every transaction that held the sequence, and for no other", func(_ *testing.T, r *reader) {
		r.fetch(10)
		r.prove(10, "a", "b")
		r.fetch(20)
		for _, holders := range [][]string{{"a", "b", "c"}, {"b", "c"}, {"a", "b"}} {
			r.prove(20, holders...)
			r.expectWatermark(0, "b is still open")
			r.expectNeeds(needs{sequenceRead: true}, "b is still open")
		}
		r.prove(30, "c", "d")
		r.expectWatermark(10, "c and d began after the fetch of id 10, but may hold ids below 20")
	})
	scenario(t, "a reused holder name counts as a new transaction", func(_ *testing.T, r *reader) {
		r.fetch(10)
		r.prove(10, "a", "b")
		r.prove(10, "b")
		r.prove(10, "a")
		r.expectWatermark(10, "both of the first transactions have ended")
	})
	scenario(t, "rewinding below the candidate abandons the proof", func(t *testing.T, _ *reader) {
		for to, want := range map[int64]int64{4: 4, 5: 5, 7: 5, 8: 8, 9: 8} {
			r := newReader(t)
			r.fetch(5)
			r.prove(5)
			r.fetch(8)
			r.RecordSequence(10, nil)
			r.Rewind(to)
			r.expectWatermark(min(to, 5), "no fetch has confirmed id 8")
			expect.Equal(t, "NeedsFetch", r.NeedsFetch(), to >= 8, "the proof for id 8 needs a position of 8")
			r.fetch()
			r.expectWatermark(want, "the proof for id 8 needs a position of 8")
		}
	})
}

// A long-running transaction does not stall the watermark. When the transaction ends, the next
// fetch rechecks only the gaps in which it could have committed events.
func TestSlowTransaction(t *testing.T) {
	t.Parallel()
	// detachBoth leaves the gaps 3 and 6. The transaction "old" may fill both, and "night" only 6.
	detachBoth := func(t *testing.T, r *reader) {
		xids := map[string]string{"old": "100", "night": "101"}
		r.fetch(1, 2, 4)
		r.RecordSequence(4, []string{"old"})
		r.fetch(5, 7)
		for _, slow := range []string{"old", "night"} {
			for range slowAfterReads {
				expect.List(t, "slow holders", r.SlowHolders(), nil, "the proof has not waited long")
				r.prove(9, "old", "night")
			}
			expect.List(t, "slow holders", r.SlowHolders(), []string{slow}, "the proof waits only for that one")
			r.Detach(xids)
			r.expectNeeds(needs{fetch: true}, "the proof no longer waits for any transaction")
			r.fetch()
			r.prove(9, "old", "night")
		}
	}
	scenario(t, "the gaps of detached transactions are not fetched", func(t *testing.T, r *reader) {
		detachBoth(t, r)
		expect.List(t, "detached", slices.Sorted(slices.Values(r.Detached())), []string{"100", "101"}, "both are open")
		r.expectGaps(nil, "only detached transactions can fill them")
		r.expectNeeds(needs{}, "no proof waits for a detached transaction")
		r.expectWatermark(0, "old can still commit any id")
	})
	scenario(t, "each transaction that ends reopens its own gaps for one fetch", func(t *testing.T, r *reader) {
		detachBoth(t, r)
		r.RecordEnded([]string{"101"})
		r.expectGaps([]idrange.Span{{First: 6, Last: 6}}, "night began after id 4 was allocated")
		r.expectNeeds(needs{fetch: true}, "night may have committed id 6")
		r.fetch()
		r.RecordEnded([]string{"100"})
		r.expectGaps([]idrange.Span{{First: 3, Last: 3}, {First: 6, Last: 6}}, "old may have committed both")
		r.expectWatermark(0, "no fetch has seen the events of old")
		r.fetch()
		r.expectWatermark(7, "both transactions have ended")
		r.expectNeeds(needs{}, "both transactions have ended")
		expect.List(t, "late commits", r.LateCommits([]int64{3, 6}), nil, "gaps below the watermark are dropped")
	})
	scenario(t, "a second end before the fetch keeps the gaps of the first open", func(t *testing.T, r *reader) {
		detachBoth(t, r)
		r.RecordEnded([]string{"100"})
		r.RecordEnded([]string{"101"})
		r.expectGaps([]idrange.Span{{First: 3, Last: 3}, {First: 6, Last: 6}}, "no fetch has seen the events of old")
	})
	scenario(t, "a new transaction does not inherit the age of the previous one", func(t *testing.T, r *reader) {
		r.fetch(2)
		for range slowAfterReads {
			r.prove(2, "old")
		}
		r.RecordSequence(2, nil)
		r.RecordSequence(3, []string{"new"})
		expect.List(t, "slow holders", r.SlowHolders(), nil, "new has only just begun")
	})
	scenario(t, "a transaction that is open when the sequence is set back may hold any id", func(_ *testing.T, r *reader) {
		r.RecordSequence(100, nil)
		r.RecordSequence(5, []string{"old"})
		r.fetch(5)
		r.RecordSequence(5, []string{"old"})
		r.Detach(map[string]string{"old": "100"})
		r.fetch()
		r.expectWatermark(0, "old may have allocated id 1")
	})
}
