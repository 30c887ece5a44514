package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
)

func acceptAll(*Row) bool { return true }

func TestGatherShareUsesAllSlots(t *testing.T) {
	for slots := 1; slots <= 6; slots++ {
		for lanes := 1; lanes <= 20; lanes++ {
			b := newLanesFixture(t, func(l *Limits) { l.Concurrency = slots })
			for i := range lanes {
				b.offerAll(int64(100 * i))
			}
			started := 0
			for first := b.Next(); first != nil; first = b.Next() {
				share := len(b.GatherShare(first, 100, acceptAll))
				started += share
				if share < lanes/slots || share > (lanes+slots-1)/slots {
					t.Errorf("one of %d slots has taken %d of %d lanes", slots, share, lanes)
				}
			}
			if started != lanes {
				t.Errorf("%d slots have started %d of %d lanes", slots, started, lanes)
			}
		}
	}
}

func TestSplitLeavesTheSlotToTheRunningHandler(t *testing.T) {
	for hanging := 1; hanging <= 3; hanging++ {
		b := newLanesFixture(t, func(l *Limits) { l.Concurrency = 1 })
		b.offerAll(100, 101, 200, 201, 300, 301)
		rest := b.Split(b.GatherShare(b.Next(), 6, acceptAll), new(testKey(hanging)))
		b.expectStarts()
		b.Split(rest, nil)

		ended := make(map[int64]bool)
		for r := b.Next(); r != nil; r = b.Next() {
			if !r.Suspect || r.ID%100 == 1 && !ended[r.ID-1] {
				t.Errorf("event %d has started after %v; alone: %t", r.ID, ended, r.Suspect)
			}
			b.expectStarts()
			b.End(Outcome{Row: r, Result: &dispatch.Outcome{Kind: dispatch.Delivered}}, nil)
			ended[r.ID] = true
		}
		if _, running := b.Counts(); len(ended) != 6 || running != 0 {
			t.Errorf("%v have ended, and %d are running", ended, running)
		}
	}
}
