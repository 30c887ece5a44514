package settle

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/poller/internal/queue"
)

var failed = &dispatch.Outcome{Kind: dispatch.Retry}

func outcome(subscriber int, id int64, result *dispatch.Outcome) queue.Outcome {
	return queue.Outcome{Row: &queue.Row{ID: id, Subscriber: subscriber}, Result: result}
}

// Each subscriber's outcomes are committed exactly once and in order, whatever the batch sizes are
// and whichever writes fail.
func TestPendingKeepsOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var p pending
		var added, written [3]int64
		write := func(fails bool) {
			batch := p.take(nil, rapid.IntRange(1, 4*rowCost).Draw(t, "cost"), 1)
			if len(batch) == 0 && p.outcomes > 0 {
				t.Fatalf("a write takes none of %d outcomes", p.outcomes)
			}
			if fails {
				p.putBack(batch, rapid.Bool().Draw(t, "stuck"))
				return
			}
			for _, o := range batch {
				written[o.Row.Subscriber]++
				if o.Row.ID != written[o.Row.Subscriber] {
					t.Fatalf("outcome %d is written in place of %d", o.Row.ID, written[o.Row.Subscriber])
				}
			}
		}
		for range 100 {
			subscriber := rapid.IntRange(0, 3).Draw(t, "subscriber")
			if subscriber == 3 {
				write(rapid.Bool().Draw(t, "fails"))
				continue
			}
			added[subscriber]++
			p.add(outcome(subscriber, added[subscriber], rapid.SampledFrom([]*dispatch.Outcome{failed, queue.Delivered}).Draw(t, "result")))
		}
		for p.outcomes > 0 {
			write(false)
		}
		if written != added || p.cost != 0 {
			t.Errorf("written %v of %v, a cost of %d is left", written, added, p.cost)
		}
	})
}

func TestFailuresOfOthersDelayNoMark(t *testing.T) {
	t.Parallel()
	const failing = 49
	var p pending
	for id := range int64(4000) {
		for subscriber := range failing {
			p.add(outcome(subscriber, id, failed))
		}
	}
	for id := range int64(500) {
		p.add(outcome(failing, id, queue.Delivered))
	}
	batch := p.take(nil, maxWriteCost, 1<<20)
	failures := len(slices.DeleteFunc(slices.Clone(batch), func(o queue.Outcome) bool { return o.Result != failed }))
	if successes := len(batch) - failures; successes != 500 || failures > 1000 {
		t.Errorf("the first write has %d successes and %d failures", successes, failures)
	}
}

func TestStuckOutcomesLeaveRoom(t *testing.T) {
	t.Parallel()
	var p pending
	for id := range int64(11) {
		p.add(outcome(0, id, queue.Delivered))
	}
	p.putBack(p.take(nil, 10, 1), true)
	batch := p.take(nil, 10, 1)
	if len(batch) != 11 {
		t.Errorf("behind 10 locked events a write has %v", ids(batch))
	}
}

func TestWriteIsBoundedByBytes(t *testing.T) {
	t.Parallel()
	var p pending
	for id := range int64(100) {
		p.add(queue.Outcome{Row: &queue.Row{ID: id, Payload: make([]byte, 1000)}, Result: queue.Delivered})
	}
	batch := p.take(nil, maxWriteCost, 9500)
	if len(batch) != 10 {
		t.Errorf("a write of 9,500 bytes has %d events of 1,000", len(batch))
	}
}

func TestWriteThatTimesOutIsRepeatedSmaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var written []int64
		write := func(_ context.Context, batch []queue.Outcome) ([]queue.Settlement, error) {
			if len(batch) > 20 {
				return nil, context.DeadlineExceeded
			}
			written = append(written, ids(batch)...)
			return nil, nil
		}
		s := New(write, func([]queue.Settlement) {}, fullBatch, zerolog.Nop())
		for id := range int64(3000) {
			s.Add(outcome(0, id, failed))
		}
		drain := make(chan struct{})
		close(drain)
		s.Run(t.Context(), drain)
		if len(written) != 3000 || !slices.IsSorted(written) {
			t.Errorf("%d outcomes are written; in order: %t", len(written), slices.IsSorted(written))
		}
	})
}

// After a crash, a release that adds a type would otherwise get an event behind a later one.
func TestNoOutcomeOvertakesASharedSkip(t *testing.T) {
	t.Parallel()
	for cost := 1; cost < 4*rowCost; cost++ {
		var p pending
		for id := range int64(10) {
			p.add(outcome(0, id, failed))
		}
		skip := outcome(0, 10, queue.Delivered)
		skip.Row.AlsoSkippedBy = queue.NewSubscribers(2)
		skip.Row.AlsoSkippedBy.Add(1)
		p.add(skip)
		p.add(outcome(1, 11, queue.Delivered))
		p.putBack(p.take(nil, cost, 1), false)

		var written []int64
		for p.outcomes > 0 {
			written = append(written, ids(p.take(nil, cost, 1))...)
		}
		if len(written) != 12 || slices.Index(written, 10) > slices.Index(written, 11) {
			t.Fatalf("writes of cost %d have the order %v, want all events, and 10 before 11", cost, written)
		}
	}
}

func TestSubscribersShareAWrite(t *testing.T) {
	t.Parallel()
	const ample = 1000
	// Each letter is a success of the subscriber a, b or c, with a payload of 10 bytes.
	for name, c := range map[string]struct {
		pending     string
		cost, bytes int
		writes      []string
	}{
		"outcomes that just fit are written together": {"aaaaab", 6, 60, []string{"aaaaab"}},
		"the cost is shared equally":                  {"aaaabbbb", 4, ample, []string{"aabb", "aabb"}},
		"an idle subscriber gets no share":            {"aaaacccc", 4, ample, []string{"aacc", "aacc"}},
		"a share of bytes ends once it is exceeded":   {"aaaabbbb", ample, 40, []string{"aaabbb", "ab"}},
		"they take turns if the cost allows only one": {"aabb", 1, ample, []string{"a", "b", "a", "b"}},
		"they take turns if the bytes allow only one": {"aabb", ample, 10, []string{"a", "b", "a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			var p pending
			for id, letter := range c.pending {
				o := outcome(int(letter-'a'), int64(id), queue.Delivered)
				o.Row.Payload = make([]byte, 10)
				p.add(o)
			}
			writes := make([]string, len(c.writes))
			for i := range writes {
				for _, o := range p.take(nil, c.cost, c.bytes) {
					writes[i] += string(c.pending[o.Row.ID])
				}
			}
			expect.Items(t, "writes", writes, c.writes...)
		})
	}
}
