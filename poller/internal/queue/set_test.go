package queue

import (
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/partition"
)

// newSet returns a set of n subscribers.
func newSet(t *testing.T, n int) (*Set, []*lanesFixture) {
	s := &Set{}
	subs := make([]*lanesFixture, n)
	for i := range subs {
		subs[i] = newLanesFixture(t)
		s.Add(subs[i].Lanes)
	}
	return s, subs
}

// settleAll settles the outcomes of the subscribers in one call.
func settleAll(s *Set, subs ...*lanesFixture) {
	var list []Settlement
	for _, b := range subs {
		for _, o := range b.outcomes {
			list = append(list, Settlement{Outcome: o, Applied: true})
		}
		b.outcomes = nil
	}
	s.ApplySettlements(list)
}

func TestSet(t *testing.T) {
	t.Parallel()
	subtest(t, "subscribers take turns, and each gets its own settlements", func(t *testing.T) {
		s, subs := newSet(t, 2)
		for i, id := range []int64{100, 100, 200, 300} {
			r := testRow(id, Pending)
			r.Subscriber = i % 2
			subs[i%2].offer(r)
		}
		previous := -1
		for range 4 {
			expect.Equal(t, "CanStart", s.CanStart(), true, "events are ready")
			r := s.Next()
			if r.Subscriber == previous {
				t.Errorf("subscriber %d was served twice in a row, want the other one in between", previous)
			}
			previous = r.Subscriber
		}
		expect.Equal(t, "CanStart", s.CanStart(), false, "all events are running")
		inFlight, running := s.Counts()
		expect.Equal(t, "events in flight", inFlight, 2, "that is the most of any one subscriber")
		expect.Equal(t, "running lanes", running, 4, "that is the total")
		busy := partitionOf(1) | partitionOf(2) | partitionOf(3)
		expect.Equal(t, "idle partitions", s.Idle(partition.All), partition.All.Without(busy), "any subscriber keeps one busy")

		for _, r := range s.InFlight() {
			r.Queue().End(Outcome{r, Delivered}, nil)
		}
		settleAll(s, subs...)
		subs[0].expectEmpty()
		subs[1].expectEmpty()
	})
	subtest(t, "a settlement applies once, although its subscriber recurs in the list", func(t *testing.T) {
		s, subs := newSet(t, 2)
		var list []Settlement
		for i, id := range []int64{100, 200, 300} {
			r := owedRow(id, Due)
			r.Subscriber = i % 2
			b := subs[r.Subscriber]
			b.offer(r)
			b.end(b.startOne(), dispatch.Retry)
			list = append(list, Settlement{Outcome: b.outcomes[len(b.outcomes)-1], Applied: false})
		}
		subs[0].outcomes = nil
		s.ApplySettlements(list)
		subs[0].expectReloads(100, 300) // Each write without an effect calls for one reload.
	})
	for name, drop := range map[string]func(*Set){
		"closing":            (*Set).Close,
		"discarding":         (*Set).Discard,
		"losing a partition": func(s *Set) { s.SetPartitions(partitionOf(2)) },
	} {
		subtest(t, name+" drops the queued events of all subscribers", func(t *testing.T) {
			s, subs := newSet(t, 2)
			subs[0].offerAll(100)
			subs[1].offerAll(100)
			drop(s)
			subs[0].expectEmpty()
			subs[1].expectEmpty()
		})
	}
}
