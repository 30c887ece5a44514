package dispatch_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestFormerNameStandsForOneSubscriber(t *testing.T) {
	handler := dispatch.HandlerFunc(func(context.Context, *event.Event) error { return nil })
	for subscribers, want := range map[string]string{
		"b<a b<a b": "<nil>",
		"b<a b<a":   "<nil>",
		"b<":        "former name: subscriber is empty",
		"b<b":       "is the subscriber's present name",
		"a b<a":     `the former name "a" is still a subscriber`,
		"b<a a":     `"a" is already the former name of "b"`,
		"b<a c<a":   `"a" is already the former name of "b"`,
	} {
		d, err := dispatch.New(dispatch.Config{})
		if err != nil {
			t.Fatal(err)
		}
		for i, field := range strings.Fields(subscribers) {
			var options []dispatch.SubscribeOption
			name, former, renamed := strings.Cut(field, "<")
			if renamed {
				options = append(options, dispatch.WithFormerName(former))
			}
			err = d.Subscribe(fmt.Sprint("Type", i), name, handler, options...)
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", subscribers, err, want)
		}
	}
}

func TestDeclarations(t *testing.T) {
	handler := dispatch.HandlerFunc(func(context.Context, *event.Event) error { return nil })
	former := dispatch.WithFormerSubscriber
	unrelated := dispatch.WithUnrelatedSubscriber
	for want, options := range map[string][]dispatch.SubscribeOption{
		"<nil> [{a c Order* false} {b c Order* true}]": {former("a"), unrelated("b")},
		`"a" cannot be both`:                           {former("a"), unrelated("a")},
		"subscriber is empty":                          {unrelated("")},
	} {
		d, err := dispatch.New(dispatch.Config{})
		if err != nil {
			t.Fatal(err)
		}
		err = d.Subscribe("Order*", "c", handler, options...)
		if got := fmt.Sprint(err, " ", d.Declarations()); !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

func TestFormerNamesAreCollectedBySubscriber(t *testing.T) {
	t.Parallel()
	d := newDispatcher(t, dispatch.Config{})
	subscribe(t, d, "mail", succeed, dispatch.WithFormerName("post"), dispatch.WithFormerName("letters"))
	subscribe(t, d, "stock", succeed)
	must(t, d.Subscribe("Other", "mail", dispatch.HandlerFunc(succeed), dispatch.WithFormerName("fax")))
	wantEqual(t, "former names", d.FormerNames(), map[string][]string{"mail": {"post", "letters", "fax"}})
}
