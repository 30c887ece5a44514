package history

import (
	"encoding/json"
	"math"
	"reflect"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestQuantile compares the histogram's estimates with the exact quantiles.
func TestQuantile(t *testing.T) {
	t.Parallel()
	if got := (Histogram{}).Quantile(.5); got != 0 {
		t.Errorf("of nothing: %s", got)
	}
	rapid.Check(t, func(t *rapid.T) {
		h := make(Histogram)
		n := rapid.IntRange(1, 500).Draw(t, "n")
		top := time.Duration(rapid.Int64Range(1000, int64(time.Hour)).Draw(t, "top"))
		for i := range n {
			h.Add(top * time.Duration(i+1) / time.Duration(n))
		}
		for _, q := range []float64{.5, .95, .99, 1} {
			want := float64(top) * math.Ceil(q*float64(n)) / float64(n)
			got := float64(h.Quantile(q))
			if step := float64(top) / float64(n); math.Abs(got-want) > .25*want+step+2000 {
				t.Fatalf("%d values up to %s: %.2f is %s, want %s", n, top, q, time.Duration(got), time.Duration(want))
			}
		}
	})
}

// Merging two workers' minutes must give the same result as counting all calls in one.
func TestMerge(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var whole Minute
		var parts [2]Minute
		for range rapid.IntRange(0, 50).Draw(t, "calls") {
			eventType := rapid.SampledFrom([]string{"Placed", "Paid"}).Draw(t, "type")
			subscriber := rapid.SampledFrom([]string{"", "crm", "mail"}).Draw(t, "subscriber")
			took := time.Duration(rapid.IntRange(0, 1e9).Draw(t, "took"))
			failed := rapid.Bool().Draw(t, "failed")
			whole.addCall(eventType, subscriber, took, failed)
			parts[rapid.IntRange(0, 1).Draw(t, "worker")].addCall(eventType, subscriber, took, failed)
		}
		var sum Minute
		for _, p := range parts {
			text, err := json.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			var read Minute
			if err := json.Unmarshal(text, &read); err != nil {
				t.Fatal(err)
			}
			sum.Merge(read)
		}
		if len(whole.Took) == 0 {
			whole.Took = sum.Took // An empty map and nil are equivalent.
		}
		if !reflect.DeepEqual(sum, whole) {
			t.Fatalf("%+v, want %+v", sum, whole)
		}
	})
}

func TestManyTypes(t *testing.T) {
	t.Parallel()
	var m Minute
	for i := range 2 * maxTypes {
		m.addCall(string(rune('a'+i)), "crm", 0, false)
	}
	if len(m.Calls) != maxTypes+1 || m.Calls[OtherTypes]["crm"].All != maxTypes {
		t.Errorf("%d types, %+v others", len(m.Calls), m.Calls[OtherTypes])
	}
}
