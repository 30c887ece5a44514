package queue

import "testing"

// A fetch can return after a shutdown has stopped the settler. Outcomes for its rows would never be
// written, and the worker would exit with an error.
func TestClosedLanesIgnoreLateRows(t *testing.T) {
	t.Parallel()
	arrivals := map[string]func(*Lanes, []*Row){
		"a fetch":  func(ls *Lanes, rows []*Row) { ls.OfferPage(rows) },
		"a skip":   func(ls *Lanes, rows []*Row) { (&Set{all: []*Lanes{ls}}).Skip(rows[0], Subscribers{1}) },
		"a reload": func(ls *Lanes, rows []*Row) { ls.ApplyReload(Reload{Key: rows[0].Aggregate}, rows, 10, false) },
	}
	for name, arrive := range arrivals {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ls := newLanesFixture(t).Lanes
			ls.toSettler = func(o Outcome) { t.Errorf("event %d went to the settler", o.Row.ID) }
			unwanted := testRow(101, Pending)
			unwanted.Unwanted = true

			ls.Close()
			arrive(ls, []*Row{unwanted, testRow(102, Pending)})

			inFlight, _ := ls.Counts()
			if inFlight != 0 {
				t.Errorf("%d events are in flight, want none: the lanes are closed", inFlight)
			}
		})
	}
}
