package poolshare

import (
	"testing"
	"time"
)

func (w *waiter) hasSlot() bool {
	select {
	case <-w.granted:
		return true
	default:
		return false
	}
}

func TestSlots(t *testing.T) {
	for size, want := range map[int]int{1: 1, 2: 1, 3: 1, 4: 2, 5: 2, 100: 50} {
		if got := Slots(size); got != want {
			t.Errorf("Slots(%d) = %d, want %d", size, got, want)
		}
	}
}

func TestOf(t *testing.T) {
	pool := new([64]byte)
	share := Of(pool)
	if Of(pool) != share || Of(new([64]byte)) == share {
		t.Error("a share does not belong to exactly one pool")
	}
}

func TestOneSubscriberGetsAllSlots(t *testing.T) {
	only := new(Share).Join("only")
	first := only.enqueue(2)
	second := only.enqueue(2)
	third := only.enqueue(2)
	if !first.hasSlot() || !second.hasSlot() || third.hasSlot() {
		t.Fatal("it did not get exactly two slots")
	}
	only.Release(time.Second)
	if !third.hasSlot() {
		t.Error("a released slot was not passed on")
	}
}

func TestLastSlotStaysForOthers(t *testing.T) {
	var share Share
	slow := share.Join("slow")
	quick := share.Join("quick")
	for range 10 {
		slow.enqueue(3)
	}
	if slow.taken != 2 || !quick.enqueue(3).hasSlot() {
		t.Errorf("the slow subscriber has %d of 3 slots, and the other one %d", slow.taken, quick.taken)
	}
}

// With one slot, a fast subscriber gets as much time as a slow one, and therefore far more calls.
func TestOneSlotIsSharedByTime(t *testing.T) {
	var share Share
	slow := share.Join("slow")
	quick := share.Join("quick")
	for range 2 {
		slow.enqueue(1)
		quick.enqueue(1)
	}
	calls := make(map[*Subscriber]int)
	for range 1010 {
		holder := quick
		held := 10 * time.Millisecond
		if slow.taken > 0 {
			holder = slow
			held = time.Second
		}
		calls[holder]++
		holder.Release(held)
		holder.enqueue(1)
	}
	if calls[slow] < 9 || calls[slow] > 11 {
		t.Errorf("the slow subscriber had %d calls and the quick one %d, want about 10 and 1,000", calls[slow], calls[quick])
	}
}

func TestIdleSubscriberSavesUpNoTime(t *testing.T) {
	var share Share
	busy := share.Join("busy")
	idle := share.Join("idle")
	busy.enqueue(1)
	busy.Release(time.Hour)
	busy.enqueue(1)
	next := busy.enqueue(1)
	idle.enqueue(1)
	idle.enqueue(1)
	busy.Release(time.Second)
	idle.Release(2 * time.Second)
	if !next.hasSlot() {
		t.Error("the subscriber that was idle keeps the slot")
	}
}

func TestCancelledTakeLeavesNothingBehind(t *testing.T) {
	var share Share
	only := share.Join("only")
	cancelled := make(chan struct{})
	close(cancelled)
	for range 100 { // The slot is free, so Take sees both channels ready.
		if only.Take(1, cancelled) {
			if only.Take(1, cancelled) {
				t.Fatal("it got a second slot")
			}
			only.Release(0)
		}
	}
	if share.taken != 0 || len(share.waiting) != 0 {
		t.Errorf("%d slots are taken and %d calls wait", share.taken, len(share.waiting))
	}
}
