package dispatch_test

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func FuzzTypePatterns(f *testing.F) {
	for _, pattern := range []string{"Order*", "*Paid", "O*r*d", "a*a", "**", "*a*a*", "a_%*", `a\*`, "주문*", "a"} {
		for _, eventType := range []string{"Order", "OrderPaid", "orderPaid", "a", "aa", "a_%", "abc", `a\b`, "a*", "a\na", "주문완료", ""} {
			f.Add(pattern, eventType)
		}
	}
	f.Fuzz(func(t *testing.T, pattern, eventType string) {
		d := newDispatcher(t, dispatch.Config{})
		if d.Subscribe(pattern, "s", dispatch.HandlerFunc(succeed)) != nil || !utf8.ValidString(eventType) {
			t.Skip()
		}
		parts := strings.Split(pattern, "*")
		for i := range parts {
			parts[i] = regexp.QuoteMeta(parts[i])
		}
		want := regexp.MustCompile(`(?s)^` + strings.Join(parts, ".*") + `$`).MatchString(eventType)
		for range 2 { // the second lookup uses the cache
			if got := len(d.Audience(eventType)) == 1; got != want {
				t.Fatalf("%q matches %q: %t", pattern, eventType, got)
			}
		}
	})
}

func TestOverlappingPatternsNeedOneHandler(t *testing.T) {
	t.Parallel()
	for types, overlap := range map[[2]string]bool{
		{"Order*", "*Paid"}: true, {"Order*", "OrderPaid"}: true, {"OrderPaid", "O*P*"}: true, {"O*x*d", "Or*y*id"}: true,
		{"Order*", "Invoice*"}: false, {"*Paid", "*Sent"}: false, {"Order*", "Orde"}: false,
	} {
		d := newDispatcher(t, dispatch.Config{})
		err := errors.Join(d.Subscribe(types[0], "s", dispatch.HandlerFunc(succeed)), d.Subscribe(types[1], "s", failWith(nil)))
		if (err != nil) != overlap {
			t.Errorf("%q with two handlers: error = %v, want an error: %t", types, err, overlap)
		}
	}
	d := newDispatcher(t, dispatch.Config{})
	types := []string{"Order*", "*Paid", "OrderPaid"}
	for _, pattern := range types {
		if err := d.Subscribe(pattern, "s", dispatch.HandlerFunc(succeed)); err != nil {
			t.Fatal(err)
		}
	}
	if !slices.Equal(d.Types()[0], types) || len(d.Audience("OrderPaid")) != 1 {
		t.Errorf("types %q, audience %v", d.Types(), d.Audience("OrderPaid"))
	}
	for i := range 5000 { // more types than the cache holds
		if got := d.Audience("Order" + strconv.Itoa(i) + "Paid"); len(got) != 1 {
			t.Fatalf("audience %v", got)
		}
	}
}

func TestRefusedMessagesNeedTheirTypeNamed(t *testing.T) {
	t.Parallel()
	for want, types := range map[dispatch.Kind][]string{dispatch.Dead: {"*.*"}, dispatch.Delivered: {"*.*", event.RefusedType}} {
		d := newDispatcher(t, dispatch.Config{})
		e := newEvent()
		for _, pattern := range types {
			if err := d.Subscribe(pattern, "s", dispatch.HandlerFunc(succeed)); err != nil {
				t.Fatal(err)
			}
		}
		e.Type = event.RefusedType
		e.Metadata.Source = "/elsewhere"
		if o := d.Dispatch(t.Context(), 0, e); o.Kind != want {
			t.Errorf("outcome with the types %q = %s, want %s", types, o.Kind, want)
		}
	}
}

// The lookup runs for every event. The test is not parallel, because it counts allocations.
func TestAudienceIsNotRecomputed(t *testing.T) {
	for name, tc := range map[string]struct {
		pattern string
		types   []string
	}{
		"a pattern remembers a type that it has matched": {"Order*", slices.Repeat([]string{"OrderPaid"}, 26)},
		"without a pattern, new types need no matching":  {"OrderPaid", strings.Split("abcdefghijklmnopqrstuvwxyz", "")},
	} {
		d := newDispatcher(t, dispatch.Config{})
		must(t, d.Subscribe(tc.pattern, "mail", dispatch.HandlerFunc(succeed)))
		allocations := testing.AllocsPerRun(len(tc.types)-1, func() {
			d.Audience(tc.types[0])
			tc.types = tc.types[1:]
		})
		if allocations != 0 {
			t.Errorf("allocations per lookup = %v, want 0: %s", allocations, name)
		}
	}
}
