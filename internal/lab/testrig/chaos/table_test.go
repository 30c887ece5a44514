//go:build unix

package chaos

import (
	"cmp"
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/specified"
	"github.com/outbox/outbox/internal/operate/status"
)

// noteRows checks a snapshot of events.outbox, and adds its rows to the history.
func (r *run) noteRows() *specified.Table {
	r.db.up.RLock()
	defer r.db.up.RUnlock()
	table, err := specified.Read(r.ctx, r.db.pool, r.began)
	r.must(err)
	r.must(table.Check())
	r.locked(func() {
		r.history.Mirrored = r.history.Mirrored && table.Mirrored
		for _, row := range table.Rows {
			var data payload
			r.must(json.Unmarshal(row.Data, &data))
			seen := &r.history.Events[data.N].Row
			seen.Dead = row.Columns.Count >= 10
			if row.InArchivable {
				seen.Published = cmp.Or(seen.Published, r.now())
			}
		}
	})
	return table
}

// noteLastRows completes the history's rows, and compares them with the status. No worker may run.
func (r *run) noteLastRows() {
	overview, err := status.Look(r.ctx, r.db.pool)
	r.must(err)
	r.must(r.noteRows().CompareStatus(overview))
	if !r.history.Audited {
		return
	}
	for _, n := range column[int](r, r.db.pool, "SELECT (payload->'data'->>'N')::int FROM audit.events WHERE occurred_at >= $1", r.began) {
		r.locked(func() { r.history.Events[n].Row.Audited = true })
	}
}

// changing records that a group's subscriptions are changing, until end is called.
func (r *run) changing(group string) (end func()) {
	var i int
	r.locked(func() {
		i = len(r.history.Deploys)
		r.history.Deploys = append(r.history.Deploys, Deploy{Span{r.now(), Never}, group})
	})
	return func() { r.locked(func() { r.history.Deploys[i].To = r.now() }) }
}

func TestCheckOfRows(t *testing.T) {
	const accepts = "a0 a1 a2 a3"
	const refuses = "a0 a1x a2 a3"
	early := Row{Published: time.Second, Audited: true}
	cases := map[string]struct {
		words   string
		row     Row // of event 1
		deploys []Deploy
		isTrue  bool
	}{
		"published after the call":   {accepts, Row{Published: time.Minute, Audited: true}, nil, true},
		"published before the call":  {accepts, early, nil, false},
		"published during a deploy":  {accepts, early, []Deploy{{Span{0, 5}, ""}}, true},
		"another group deploys":      {accepts, early, []Deploy{{Span{0, 5}, "mail"}}, false},
		"never published":            {accepts, Row{}, nil, false},
		"not audited":                {accepts, Row{Published: time.Minute}, nil, false},
		"dead without a refusal":     {accepts, Row{Published: time.Minute, Audited: true, Dead: true}, nil, false},
		"a dead letter shows":        {refuses, Row{Dead: true}, nil, true},
		"a dead letter is hidden":    {refuses, Row{}, nil, false},
		"a dead letter is published": {refuses, Row{Published: time.Minute, Audited: true, Dead: true}, nil, false},
	}
	for name, c := range cases {
		h := parseHistory(c.words)
		h.Mirrored = true
		h.Audited = true
		h.Deploys = c.deploys
		for n := range h.Events {
			h.Events[n].Row = Row{Published: time.Minute, Audited: true}
		}
		h.Events[1].Row = c.row
		if c.words == refuses {
			h.Subscribers["s"].Dead = []int{1}
		}
		got := h.Check()
		if (len(got) == 0) != c.isTrue || slices.ContainsFunc(got, func(v Violation) bool { return v.Kind != FalseRow }) {
			t.Errorf("%s: got %q, want a false row: %t", name, got, !c.isTrue)
		}
	}
}
