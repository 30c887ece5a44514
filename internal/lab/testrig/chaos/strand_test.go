package chaos

import (
	"slices"
	"testing"
	"time"
)

// parseHistoryWithAddedType is like [parseHistory], but a deploy adds the type of events 1 and 3.
// The new replica is ready before they are published, and takes over afterwards.
func parseHistoryWithAddedType(words string) *History {
	h := parseHistory(words)
	h.Events[1].Type = "D"
	h.Events[3].Type = "D"
	s := h.Subscribers["s"]
	s.Wants["D"] = Span{1, Never}
	s.Added = map[string]Span{"D": {0, 10}}
	return h
}

func TestCheckAddedType(t *testing.T) {
	type change func(*History, *Subscriber)
	effects := func(events ...int) change {
		return func(_ *History, s *Subscriber) {
			s.Transactional = true
			s.Effects = events
		}
	}
	afterTakeover := func(events ...int) change {
		return func(h *History, _ *Subscriber) {
			for _, n := range events {
				h.Events[n].Span = Span{11, 12}
			}
		}
	}
	firstCommitSent := func(at time.Duration) change {
		return func(h *History, _ *Subscriber) {
			h.Events[1].From = 0
			h.Events[1].CommitSent = at
		}
	}
	firstArchived := func(during Span) change {
		return func(h *History, _ *Subscriber) { h.Events[1].Archived = during }
	}

	for _, c := range []struct {
		name, words string
		change      change
		want        []Kind
	}{
		{"in id order", "b0 b1 b2 b3", nil, nil},
		{"after later events of other types", "a0 a2 b1 b3", nil, nil},
		{"skipped for good", "a0 a2", nil, []Kind{Lost, Lost}},
		{"out of order within the type", "a0 a2 b3 b1", nil, []Kind{Disorder}},
		{"before an earlier event of another type", "a0! b1 b0 b2 b3", nil, []Kind{Disorder}},
		{"other types out of order", "a2 a0 b1 b3", nil, []Kind{Disorder}},
		{"during a call with another type", "a0 a2~ b1 b3", nil, []Kind{Overlap}},

		{"the takeover repeats another type", "a0 a2 b1 b2 b3", nil, []Kind{Repeat}},
		{"two replicas deliver a skipped event", "a0 a2 b1 c1 b3", nil, []Kind{Repeat}},
		{"a kill of the old replica", "a0 marked a2 kill b1 b2 b3", nil, nil},
		{"a kill of the new replica", "b0 b2 marked a1 a3 kill c1 c3", nil, nil},
		{"a kill ends on an old event", "b0 b2 marked a1 a3 kill c1", nil, []Kind{Disorder}},
		{"a replay", "a0 a2 b1 b3 marked replay b0 b1 b2 b3", nil, nil},

		{"overtaken after the takeover", "b0 b2 b1 b3", afterTakeover(1, 2, 3), []Kind{Disorder}},
		{"a new event overtakes a skipped one", "a0 a2 b3 b1", afterTakeover(3), []Kind{Disorder}},
		{"committed before readiness", "a0 a2 b3", firstCommitSent(0), nil},
		{"inserted before readiness and committed after it", "a0 a2", firstCommitSent(1), []Kind{Lost, Lost}},
		{"deleted before the takeover", "a0 a2 b3", firstArchived(Span{3, 4}), nil},
		{"deleted after the takeover", "a0 a2 b3", firstArchived(Span{11, 12}), []Kind{Disorder, Deleted, Lost}},

		{"effects after those of other types", "a0 a2 b1 b3", effects(0, 2, 1, 3), nil},
		{"effects out of order within the type", "a0 a2 b1 b3", effects(0, 2, 3, 1), []Kind{Disorder}},
		{"two effects of a skipped event", "a0 a2 b1 b3", effects(0, 2, 1, 1, 3), []Kind{WrongEffect}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := parseHistoryWithAddedType(c.words)
			if c.change != nil {
				c.change(h, h.Subscribers["s"])
			}
			got := h.Check()
			if !slices.EqualFunc(got, c.want, func(v Violation, k Kind) bool { return v.Kind == k }) {
				t.Errorf("%s: got %q, want %q", c.words, got, c.want)
			}
		})
	}
}

func TestAddedTypeIsAwaitedAfterTakeover(t *testing.T) {
	h := parseHistoryWithAddedType("a0")
	got := h.Awaited("s", Never)
	if !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("awaited after the takeover: %v", got)
	}
	h.Subscribers["s"].Added["D"] = Span{0, Never}
	got = h.Awaited("s", Never)
	if !slices.Equal(got, []int{2}) {
		t.Errorf("awaited before the takeover: %v", got)
	}
}
