package handlertx

import (
	"errors"
	"fmt"
	"runtime"
	"testing"
	"weak"

	"pgregory.net/rapid"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// newShare returns a share whose subscribers are named "0", "1" and so on.
func newShare(size, subscribers int) *poolShare {
	share := new(poolShare)
	for i := range subscribers {
		share.Join(fmt.Sprint(i), size)
	}
	return share
}

func TestShareOf(t *testing.T) {
	pool := new([64]byte)
	share := shareOf(pool)
	if shareOf(pool) != share || shareOf(new([64]byte)) == share {
		t.Error("a share does not belong to exactly one pool")
	}
}

func TestShareEndsWithItsPool(t *testing.T) {
	share := weak.Make(shareOf(new([64]byte)))
	pgtest.Eventually(t, func() error {
		runtime.GC()
		if share.Value() != nil {
			return errors.New("the share is still in memory, want it freed: nobody has its pool")
		}
		return nil
	})
}

func TestCapacity(t *testing.T) {
	for _, c := range []struct{ size, subscribers, slots, lacking int }{
		{1, 1, 1, 0},
		{1, 2, 1, 2},
		{2, 2, 1, 1},
		{4, 1, 2, 0},
		{4, 2, 2, 0},
		{4, 3, 1, 0},
		{4, 4, 2, 1},
		{40, 200, 20, 161},
		{20, 10, 10, 0},
		{20, 15, 5, 0},
		{64, 8, 32, 0},
	} {
		t.Run(fmt.Sprintf("%d connections for %d subscribers", c.size, c.subscribers), func(t *testing.T) {
			slots, lacking := newShare(c.size, c.subscribers).Capacity()
			if slots != c.slots {
				t.Errorf("slots = %d, want %d", slots, c.slots)
			}
			if lacking != c.lacking {
				t.Errorf("lacking connections = %d, want %d", lacking, c.lacking)
			}
			for _, initial := range []int{c.size, 1} { // A pool that grows grants many slots at once.
				share := newShare(initial, c.subscribers)
				for range c.size {
					share.enqueue("0")
				}
				share.Join("0", c.size)
				share.enqueue("0")
				if got := share.taken["0"]; got != c.slots {
					t.Errorf("slots of a busy subscriber = %d, want %d: the pool began with %d connections", got, c.slots, initial)
				}
			}
		})
	}
}

func TestNobodyIsStarved(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		size := rapid.IntRange(2, 20).Draw(t, "size")
		subscribers := rapid.IntRange(1, 8).Draw(t, "subscribers")
		share := newShare(size, subscribers)
		for range 100 {
			name := fmt.Sprint(rapid.IntRange(0, subscribers-1).Draw(t, "subscriber"))
			releases := rapid.Bool().Draw(t, "releases")
			if releases && share.taken[name] > 0 {
				share.Release(name)
			} else {
				share.enqueue(name)
			}

			held := 0
			for _, slots := range share.taken {
				held += slots
			}
			if held >= size {
				t.Fatalf("the service has no connection: %v", share.taken)
			}
			if share.taken[name] > size/2 {
				t.Fatalf("%s holds more than half of the pool: %v", name, share.taken)
			}
			for _, w := range share.waiting {
				if subscribers < size && share.taken[w.subscriber] < max(1, size/2/subscribers) {
					t.Fatalf("%s waits for its quota: %v", w.subscriber, share.taken)
				}
			}
		}
	})
}

func TestBorrowedSlotsReturnToTheService(t *testing.T) {
	share := newShare(20, 2)
	for _, name := range []string{"0", "1"} {
		for range 30 {
			share.enqueue(name)
		}
	}
	for range 10 {
		share.Release("0")
	}
	if share.taken["0"] != 5 || share.taken["1"] != 5 {
		t.Errorf("two busy subscribers hold %v, want 5 each", share.taken)
	}
}

func TestHungSubscriberLeavesHalfOfATooSmallPool(t *testing.T) {
	share := newShare(40, 200)
	for range 64 {
		share.enqueue("0")
	}
	expect.Equal(t, "slots of the hung subscriber", share.taken["0"], 20)
	expect.Equal(t, "its pool is full", share.Full("0"), true)
	for i := 1; i < 20; i++ {
		expect.Equal(t, "another subscriber gets a slot", share.enqueue(fmt.Sprint(i)).hasSlot(), true)
		expect.Equal(t, "it could borrow", !share.Full(fmt.Sprint(i)), false, "handlers hold half of the pool")
	}
}

func TestSubscribersTakeTurnsInATooSmallPool(t *testing.T) {
	share := newShare(1, 2)
	share.enqueue("0")
	earlier := share.enqueue("1")
	later := share.enqueue("0")
	share.Release("0")
	if !earlier.hasSlot() || later.hasSlot() {
		t.Error("the slot did not go to the call that came first")
	}
}

func TestCancelledTakeLeavesNothingBehind(t *testing.T) {
	share := newShare(1, 1)
	cancelled := make(chan struct{})
	close(cancelled)
	for range 100 { // The slot is free, so Take sees both channels ready.
		if share.Take("0", cancelled, nil) {
			if share.Take("0", cancelled, nil) {
				t.Fatal("it got a second slot")
			}
			share.Release("0")
		}
	}
	if share.taken["0"] != 0 || len(share.waiting) != 0 {
		t.Errorf("%d slots are taken and %d calls wait, want none: all calls have ended", share.taken["0"], len(share.waiting))
	}
}

func TestWithdrawnWaiterLosesItsTurn(t *testing.T) {
	share := newShare(1, 1)
	holder := share.enqueue("0")
	first := share.enqueue("0")
	second := share.enqueue("0")
	expect.Equal(t, "withdrawal of the holder", share.withdraw(holder), false, "it has its slot already")
	expect.Equal(t, "withdrawal of the first waiter", share.withdraw(first), true, "it still waits")
	share.Release("0")
	expect.Equal(t, "the second waiter has the slot", second.hasSlot(), true, "the first has withdrawn")
}
