package queue

import (
	"math"
	"reflect"
	"testing"

	"github.com/outbox/outbox/dispatch"
)

func TestKnown(t *testing.T) {
	t.Parallel()
	b := newLanesFixture(t)
	expectKnown := func(rule string, got, want Known) {
		t.Helper()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("known = %+v, want %+v: %s", got, want, rule)
		}
	}

	b.offerAll(200, 100, 101)
	b.DeferRange(testKey(3), 300, 305)
	deferred := []Deferred{{testKey(3), 300, 305}}
	expectKnown("the ids are sorted", b.Known(0), Known{[]int64{100, 101, 200}, deferred})
	expectKnown("a scan needs no ids before its position", b.Known(101), Known{[]int64{200}, deferred})
	expectKnown("an event in flight can be requested again", b.KnownDeferred(), Known{Deferred: deferred})

	b.ApplyReload(b.expectReloads(300)[0], nil, 2, false)
	b.Defer(testKey(2), 200)
	expectKnown("one such request is enough", b.KnownDeferred(), Known{InFlight: []int64{200}})

	b.expectStarts(200, 100)
	b.end(200, dispatch.Delivered)
	b.settleAs(200, dispatch.Delivered, true)
	expectKnown("the lane keeps the request", b.KnownDeferred(), Known{Deferred: []Deferred{{testKey(2), 200, math.MaxInt64}}})
}
