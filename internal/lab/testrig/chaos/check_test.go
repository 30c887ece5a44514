package chaos

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"
)

// parseHistory builds the history of one subscriber in one aggregate of four events. Each word
// describes one second:
//
//	a2      worker a sends event 2, which is accepted
//	a2! a2x it fails; it is refused
//	a2?     it gets no answer
//	a2~     the call lasts into the next word
//	+3      one more event of the last batch
//	marked  the database is seen to have marked all calls so far
//	kill, cut (both of worker a), crash, replay, wait (a minute)
func parseHistory(words string) *History {
	s := &Subscriber{Wants: map[string]Span{"A": {0, Never}}}
	h := &History{Subscribers: map[string]*Subscriber{"s": s}}
	for n := range 4 {
		h.Events = append(h.Events, Event{Span: Span{1, 2}, ID: int64(n + 1), Type: "A", Fate: Committed})
	}
	var now time.Duration
	for i, word := range strings.Fields(words) {
		now += time.Second
		span := Span{now, now + time.Millisecond}
		switch word {
		case "kill":
			h.Faults = append(h.Faults, Fault{span, Kill, "a"})
		case "cut":
			h.Faults = append(h.Faults, Fault{span, LostSession, "a"})
		case "crash":
			h.Faults = append(h.Faults, Fault{span, Crash, ""})
		case "replay":
			s.Replays = append(s.Replays, Replay{span, []int{0, 1, 2, 3}})
		case "wait":
			now += time.Minute
		case "marked":
			for i := range s.Calls {
				s.Calls[i].Marked = min(s.Calls[i].Marked, now)
			}
		default:
			c := Call{Span: span, Worker: word[:1], Request: i, Marked: Never}
			if c.Worker == "+" {
				c = s.Calls[len(s.Calls)-1]
			}
			c.Event = int(word[1] - '0')
			c.Answer = cmp.Or(map[string]Answer{"!": Failed, "x": Refused, "?": Unanswered}[word[2:]], Accepted)
			if word[2:] == "~" {
				c.To += time.Second
			}
			s.Calls = append(s.Calls, c)
		}
	}
	return h
}

func TestCheck(t *testing.T) {
	type change func(*History, *Subscriber)
	fate := func(f Fate) change { return func(h *History, _ *Subscriber) { h.Events[1].Fate = f } }
	effects := func(events ...int) change {
		return func(_ *History, s *Subscriber) {
			s.Transactional = true
			s.Effects = events
		}
	}
	dead := func(_ *History, s *Subscriber) { s.Dead = []int{1} }
	archived := func(h *History, _ *Subscriber) { h.Events[1].Archived = Span{3, 2500 * time.Millisecond} }
	unprotected := func(_ *History, s *Subscriber) { s.Unprotected = []Span{{2, 5}} }
	later := Span{4200 * time.Millisecond, 4800 * time.Millisecond}
	archivedLater := func(h *History, _ *Subscriber) { h.Events[1].Archived = later }
	unprotectedLater := func(_ *History, s *Subscriber) { s.Unprotected = []Span{later} }
	narrowed := func(h *History, s *Subscriber) {
		h.Events[1].Type = "B"
		s.Wants["B"] = Span{0, 5}
	}
	waiting := func(_ *History, s *Subscriber) { s.Waiting = []int{1} }
	both := func(a, b change) change { return func(h *History, s *Subscriber) { a(h, s); b(h, s) } }

	for _, c := range []struct {
		name, words string
		change      change
		want        []Kind
	}{
		{"in order, with retries and a batch", "a0! a0 b1 +2 +3! a3", nil, nil},
		{"the last is lost", "a0 a1 a2", nil, []Kind{Lost}},
		{"a failure is no delivery", "a0 a1 a2 a3!", nil, []Kind{Lost}},
		{"overtaken", "a0 a2 a1 a3", nil, []Kind{Disorder}},
		{"an attempt passes a failed event", "a0! a1! a0 a1 a2 a3", nil, []Kind{Disorder}},
		{"no fault excuses overtaking", "a0 crash a2 a1 a3", nil, []Kind{Disorder}},
		{"two calls at once", "a0~ b1 a2 a3", nil, []Kind{Overlap}},

		{"a repeat at a clean stop", "a0 a1 b1 b2 b3", nil, []Kind{Repeat}},
		{"a kill repeats what is not marked", "a0 marked a1 a2 kill b1 b2 b3", nil, nil},
		{"a kill does not repeat what is marked", "a0 marked a1 kill b0 b1 b2 b3", nil, []Kind{Repeat}},
		{"a mark can land after the successor's fetch", "a0 kill marked b0 b1 b2 b3", nil, nil},
		{"a kill in a batch", "a0? +1? kill b0 +1 +2 +3", nil, nil},
		{"a kill of another worker", "b0 kill b0 b1 b2 b3", nil, []Kind{Repeat}},
		{"a repeat before the kill", "a0 a0 kill b1 b2 b3", nil, []Kind{Repeat}},
		{"one kill, two repeats", "a0 kill b0 b0 b1 b2 b3", nil, []Kind{Repeat}},
		{"a repeat leaves one out", "a0 a1 a2 kill b1 b3", nil, []Kind{Disorder}},
		{"a kill ends on an old event", "a0 a1 a2 a3 kill b2", nil, []Kind{Disorder}},
		{"a worker without a session goes on", "a0 cut a1~ b0 b1 b2 b3 a2", nil, nil},
		{"it goes on for too long", "a0 cut b1 b2 b3 wait a1", nil, []Kind{Repeat}},
		{"it cannot have read a later event", "cut a0 a1 a2 a3 b3", func(h *History, _ *Subscriber) {
			h.Events[3].Span = Span{2 * time.Second, 3 * time.Second}
		}, []Kind{Repeat}},
		{"a crash loses the marks of any worker", "a0 b1 crash a1 a2 a3", nil, nil},
		{"a crash keeps durable marks", "a0 marked crash a0 a1 a2 a3", nil, []Kind{Repeat}},

		{"a replay", "a0 a1 marked replay a2 a0 a1 a2 a3", nil, nil},
		{"a lost session meets a replay", "a0 marked replay cut a0 b0 b1 b2 b3", nil, nil},
		{"a replay ends on an old event", "a0 a1 marked replay a2 a3 a0 a1", nil, []Kind{Disorder}},
		{"a replay comes twice", "a0 marked replay a0 a1 a0 a1 a2 a3", nil, []Kind{Repeat}},
		{"a replay does nothing", "a0 marked replay a1 a2 a3", nil, []Kind{Lost}},
		{"a replay leaves out an archived event", "a0 a1 a2 a3 replay a0 a2 a3", archived, nil},

		{"rolled back", "a0 a2 a3", fate(RolledBack), nil},
		{"rolled back and delivered", "a0 a1 a2 a3", fate(RolledBack), []Kind{Phantom}},
		{"undecided", "a0 a2 a3", fate(Undecided), nil},
		{"undecided and late", "a0 a2 a1 a3", fate(Undecided), []Kind{Disorder}},
		{"lost with the primary", "a0 a2 a1 a3", fate(FailedOver), nil},
		{"another type", "a0 a1 a2 a3", func(h *History, _ *Subscriber) { h.Events[1].Type = "B" }, []Kind{Phantom}},
		{"before the subscription", "", func(_ *History, s *Subscriber) { s.Wants["A"] = Span{3, Never} }, nil},
		{"archived too early", "a0 a2 a3", archived, []Kind{Disorder, Deleted, Lost}},
		{"archived too early, and delivered from memory", "a0 wait a1 a2 a3", archived, []Kind{Deleted}},
		{"archived while the subscriber was missing", "a0 a2 a3", both(archived, unprotected), nil},
		{"archived before its repeat", "a0 a1 kill b0 b2 b3", archivedLater, []Kind{Disorder}},
		{"archived before its repeat, while the subscriber was missing", "a0 a1 kill b0 b2 b3", both(archivedLater, unprotectedLater), nil},
		{"kept while the subscriber was missing", "a0 a1 a2", unprotected, []Kind{Lost}},
		{"narrowing drops an event", "a0 a2 a3", narrowed, []Kind{Lost}},
		{"narrowing makes a dead letter", "a0 a2 a3", both(narrowed, dead), nil},
		{"refused and dead", "a0 a1x a2 a3", dead, nil},
		{"refused and gone", "a0 a1x a2 a3", nil, []Kind{Lost}},
		{"dead after a failure", "a0 a1! a2 a3", dead, []Kind{Disorder, WrongDeath}},

		{"one effect each", "a0 kill b0 b1 b2 b3", effects(0, 1, 2, 3), nil},
		{"a lost transaction is repeated, and then fenced", "a0 cut a0 b0 b1 b2 b3", effects(0, 1, 2, 3), nil},
		{"only a transaction is repeated in place", "a0 cut a0 b0 b1 b2 b3", nil, []Kind{Repeat}},
		{"a lost transaction comes a fourth time", "a0 cut a0 a0 a0 a1 a2 a3", effects(0, 1, 2, 3), []Kind{Repeat}},
		{"a kill doubles an effect", "a0 kill b0 b1 b2 b3", effects(0, 0, 1, 2, 3), []Kind{WrongEffect}},
		{"a replay doubles an effect", "a0 replay a0 a1 a2 a3", effects(0, 0, 1, 2, 3), nil},
		{"an effect is missing", "a0 a1 a2 a3", effects(0, 1, 2), []Kind{WrongEffect}},
		{"a rolled-back event of a dropped type waits", "a0 a1 a2 a3", both(effects(0, 2, 3), both(narrowed, waiting)), nil},
		{"a rolled-back event of a dropped type is gone", "a0 a1 a2 a3", both(effects(0, 2, 3), narrowed), []Kind{WrongEffect}},
		{"only a dropped type may wait", "a0 a1 a2 a3", both(effects(0, 2, 3), waiting), []Kind{WrongEffect}},
		{"effects out of order", "a0 a1 a2 a3", effects(0, 2, 1, 3), []Kind{Disorder}},
		{"an effect of a lost event", "a0 a1 a2 a3", both(effects(0, 1, 2, 3), fate(FailedOver)), []Kind{WrongEffect}},
		{"healthy while stuck", "a0 a1 a2 a3", func(_ *History, s *Subscriber) { s.Stuck = []Status{{}, {Healthy: true}} }, []Kind{FalseHealth}},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := parseHistory(c.words)
			if c.change != nil {
				c.change(h, h.Subscribers["s"])
			}
			if got := h.Check(); !slices.EqualFunc(got, c.want, func(v Violation, k Kind) bool { return v.Kind == k }) {
				t.Errorf("%s: got %q, want %q", c.words, got, c.want)
			}
		})
	}
}

func TestRunThatGoesOn(t *testing.T) {
	h := parseHistory("a0 a1 a2 marked replay a0")
	if got := h.CheckSoFar(); got != nil {
		t.Errorf("violations: %q", got)
	}
	if got := h.Awaited("s", Never); !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("awaited: %v", got)
	}
	if got := h.Awaited("s", 1); got != nil {
		t.Errorf("awaited before the first commit: %v", got)
	}
}

func TestStory(t *testing.T) {
	h := parseHistory("a0 marked kill b1!")
	h.Events[2].Aggregate = 1
	h.Events[3].Type = "B"
	const want = `s in aggregate 0:
    0.000   0.000  A0 (id 1) committed
>   0.000   0.000  A1 (id 2) committed
    1.000   1.001    a sent A0 (id 1): accepted; seen marked: 2.000
    3.000   3.001  == kill a
>   4.000   4.001    b sent A1 (id 2): failed; seen marked: never
`
	if got := h.Story("s", 1); got != want {
		t.Errorf("got\n%s", got)
	}
}
