package tail

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/operate/states"
)

func TestFollowing(t *testing.T) {
	t.Parallel()
	start := time.Date(2026, 12, 17, 3, 14, 0, 0, time.UTC)
	row := func(state states.State, failures int, text string) states.Event {
		return states.Event{ID: 1, State: state, OccurredAt: start, RetryCount: failures, LastError: text}
	}
	lacks := func(state states.State, failures int, text string) states.Event {
		return states.Event{ID: 1, State: state, PublishedAt: &start, LackedBy: []states.Delivery{{Subscriber: "crm", State: state, RetryCount: failures, LastError: text}}}
	}
	type look struct {
		after time.Duration
		rows  []states.Event
		want  string // the new lines; those of an event that was shown before begin with +
	}
	for name, tt := range map[string]struct {
		old   bool
		looks []look
	}{
		"one line if the outcome comes soon": {false, []look{
			{0, []states.Event{row(states.Pending, 0, "")}, ""},
			{pollInterval, []states.Event{row(states.Published, 0, "")}, "published"},
		}},
		"two if it comes later": {false, []look{
			{0, []states.Event{row(states.Pending, 0, "")}, ""},
			{defaultOutcomeWait, []states.Event{row(states.Pending, 0, "")}, "pending"},
			{time.Minute, []states.Event{row(states.Pending, 0, "")}, ""},
			{time.Hour, []states.Event{row(states.Published, 0, "")}, "+published"},
		}},
		"one for each failure": {false, []look{
			{0, []states.Event{row(states.Retrying, 1, "503")}, "retrying 503"},
			{time.Second, []states.Event{row(states.Retrying, 1, "503")}, ""},
			{time.Minute, []states.Event{row(states.Retrying, 2, "503")}, "+retrying 503"},
			{time.Hour, []states.Event{row(states.Dead, 10, "422")}, "+dead 422"},
		}},
		"one for a subscriber that fails, and one when it has the event": {false, []look{
			{0, []states.Event{lacks(states.Waiting, 0, "")}, ""},
			{defaultOutcomeWait, []states.Event{lacks(states.Waiting, 0, "")}, "crm waiting"},
			{time.Second, []states.Event{lacks(states.Retrying, 1, "503")}, "+crm retrying 503"},
			{time.Minute, []states.Event{row(states.Published, 0, "")}, "+published after 1m0s"},
		}},
		"of an old event only what changes": {true, []look{
			{0, []states.Event{row(states.Retrying, 3, "503")}, ""},
			{time.Second, []states.Event{row(states.Retrying, 4, "503")}, "+retrying 503"},
		}},
		"none of an event that is gone": {false, []look{{0, nil, ""}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := make(tracker)
			f.add([]int64{1}, tt.old, start)
			for i, l := range tt.looks {
				var lines []string
				for _, s := range f.update([]int64{1}, l.rows, start.Add(l.after), defaultOutcomeWait, func(stateLine) bool { return true }) {
					line := strings.TrimSpace(fmt.Sprintf("%s %s %s", s.subscriberNames(), s.row.State, s.row.LastError))
					if s.row.State == states.Published && s.row.PublishedAt != nil {
						line += fmt.Sprint(" after ", s.row.PublishedAt.Sub(start))
					}
					if !s.at.IsZero() {
						line = "+" + line
					}
					lines = append(lines, line)
				}
				if got := strings.Join(lines, "; "); got != l.want {
					t.Errorf("look %d: %q, want %q", i, got, l.want)
				}
			}
			if last := tt.looks[len(tt.looks)-1].rows; (last == nil || last[0].State == states.Published) && len(f) > 0 {
				t.Error("it is still followed")
			}
		})
	}
	t.Run("forgets the oldest that were shown", func(t *testing.T) {
		t.Parallel()
		f := make(tracker)
		for id := range int64(maxTracked + 10) {
			f.add([]int64{id}, false, start)
			f[id].lastState[""] = "pending"
		}
		f[0].lastState = nil // not shown yet
		f.evict()
		if ids := f.due(start); len(ids) != maxTracked || !slices.Equal(ids[:2], []int64{0, 11}) {
			t.Errorf("%d, from %v", len(ids), ids[:2])
		}
	})
}
