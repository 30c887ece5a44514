package queue

import (
	"testing"

	"pgregory.net/rapid"
)

func TestReadyList(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var q readyList
		var model []*lane
		for range 20 {
			for range rapid.IntRange(0, 1000).Draw(t, "push") {
				l := &lane{}
				q.push(l)
				model = append(model, l)
			}
			for range min(len(model), rapid.IntRange(0, 1000).Draw(t, "pop")) {
				if q.pop() != model[0] {
					t.Fatal("not first in, first out")
				}
				model = model[1:]
			}
			if q.len() != len(model) || q.empty() != (len(model) == 0) {
				t.Fatalf("%d lanes, want %d", q.len(), len(model))
			}
			if len(q.lanes) > 2*len(model)+1025 {
				t.Fatalf("%d places for %d lanes", len(q.lanes), len(model))
			}
			for i, l := range q.lanes[:cap(q.lanes)] {
				if (i < q.head || i >= len(q.lanes)) && l != nil {
					t.Fatal("the list still refers to a popped lane")
				}
			}
		}
	})
}
