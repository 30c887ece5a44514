package catalogue

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox"
)

type (
	order1 struct {
		Total int    `json:"total"`
		Note  string `json:"note,omitempty"`
		Items []item `json:"items"`
	}
	item struct {
		SKU string `json:"sku"`
	}
	order2 struct {
		Total    string `json:"total"`
		Currency string `json:"currency"`
	}
)

var (
	lift   = outbox.LiftFrom(1, func(order1) order2 { return order2{} })
	placed = define[order1]()
	lifted = define[order2](outbox.Version(2), lift)
)

func define[T any](options ...outbox.DefineOption) Definition {
	return outbox.Define[T]("OrderPlaced", "order", options...)
}

func describe(t *testing.T, definitions ...Definition) *Document {
	t.Helper()
	d, err := New("shop", definitions...)
	if err != nil {
		t.Fatal(err)
	}
	again, err := Parse(d.JSON())
	if err != nil {
		t.Fatal(err)
	}
	return again
}

func TestCheck(t *testing.T) {
	t.Parallel()
	type v2 = order2
	for _, tt := range []struct {
		name          string
		before, after []Definition
		breaks, notes string // joined by a newline
	}{
		// Compatible changes.
		{name: "no change", before: []Definition{placed}, after: []Definition{placed}},
		{name: "a new event type", before: []Definition{placed}, after: []Definition{placed, outbox.Define[item]("ItemSold", "item")}},
		{name: "new fields", before: []Definition{placed}, after: []Definition{define[struct {
			Total int    `json:"total"`
			Note  string `json:"note,omitempty"`
			Items []struct {
				item
				Price int
			} `json:"items"`
			New *int
		}]()}},
		{name: "what could be missing is always there", before: []Definition{define[struct {
			A *int `json:",omitempty"`
		}]()}, after: []Definition{define[struct{ A int }]()}},
		{
			name: "a new version that lifts the old one", before: []Definition{placed}, after: []Definition{lifted},
			notes: "OrderPlaced has version 2: deploy its subscribers before its publishers. Those that know only version 1 retry the new events, and eventually give up",
		},
		{
			name: "an old version that is no longer lifted", before: []Definition{lifted}, after: []Definition{define[order2](outbox.Version(3), outbox.LiftFrom(2, func(v2) order2 { return order2{} }))},
			notes: "OrderPlaced has version 3: deploy its subscribers before its publishers. Those that know only version 2 retry the new events, and eventually give up\n" +
				"OrderPlaced no longer lifts version 1: make sure that no event of it is left, also in archives",
		},
		{
			name: "an optional field that is gone", before: []Definition{placed}, after: []Definition{define[struct {
				Total int    `json:"total"`
				Items []item `json:"items"`
			}]()},
			notes: "OrderPlaced, version 1: note is gone. It could be missing before",
		},
		{
			name: "a lift that reads less, and more loosely", before: []Definition{placed}, after: []Definition{define[order2](outbox.Version(2), outbox.LiftFrom(1, func(struct {
				Total float64           `json:"total"`
				Items []json.RawMessage `json:"items"`
			},
			) order2 {
				return order2{}
			}))},
			notes: "OrderPlaced has version 2: deploy its subscribers before its publishers. Those that know only version 1 retry the new events, and eventually give up",
		},
		{
			name: "a lift that reads what is not there", before: []Definition{lifted}, after: []Definition{define[order2](outbox.Version(2), outbox.LiftFrom(1, func(struct {
				Total int   `json:"total"`
				Taxes []int `json:"taxes"`
			},
			) order2 {
				return order2{}
			}))},
			notes: "OrderPlaced, version 1: the lift knows taxes, which stored events do not have",
		},

		// Breaking changes.
		{name: "an event type that is gone", before: []Definition{placed}, breaks: "OrderPlaced is gone: its subscribers would no longer receive it"},
		{
			name: "another aggregate type", before: []Definition{placed}, after: []Definition{outbox.Define[order1]("OrderPlaced", "purchase")},
			breaks: "OrderPlaced was about order, and is about purchase: brokers can get it under another topic",
		},
		{
			name: "fields that are gone, and have another type", before: []Definition{placed}, after: []Definition{define[struct {
				Total float64 `json:"total"`
			}]()},
			breaks: "OrderPlaced, version 1: items is gone\nOrderPlaced, version 1: total was integer, and is number",
			notes:  "OrderPlaced, version 1: note is gone. It could be missing before",
		},
		{
			name: "a field of a list that became optional, and one that can be null", before: []Definition{placed}, after: []Definition{define[struct {
				Total *int   `json:"total"`
				Note  string `json:"note,omitempty"`
				Items []struct {
					SKU string `json:"sku,omitempty"`
				} `json:"items"`
			}]()},
			breaks: "OrderPlaced, version 1: items[].sku can be missing now\nOrderPlaced, version 1: total can be null now",
		},
		{
			name: "an optional field that is renamed", before: []Definition{define[optionalAmount]()}, after: []Definition{define[item]()},
			breaks: "OrderPlaced, version 1: the data loses amount and gains sku: add a version for a rename, or merge unrelated changes one at a time",
			notes:  "OrderPlaced, version 1: amount is gone. It could be missing before",
		},
		{
			name: "data of another kind", before: []Definition{placed}, after: []Definition{define[[]order1]()},
			breaks: "OrderPlaced, version 1: the data was object, and is list of object",
		},
		{
			name: "a new version without a lift", before: []Definition{lifted}, after: []Definition{define[order2](outbox.Version(4), outbox.LiftFrom(3, func(v2) order2 { return order2{} }))},
			breaks: "OrderPlaced has version 4, and nothing lifts version 2: undelivered events of that version would fail. Add outbox.LiftFrom(2, …)",
			notes:  "OrderPlaced no longer lifts version 1: make sure that no event of it is left, also in archives",
		},
		{
			name: "back to an older version", before: []Definition{lifted}, after: []Definition{placed},
			breaks: "OrderPlaced went back from version 2 to 1: nothing could read the stored events of version 2",
		},
		{
			name: "a lift that cannot read what is stored", before: []Definition{placed}, after: []Definition{define[order2](outbox.Version(2), outbox.LiftFrom(1, func(v2) order2 { return order2{} }))},
			breaks: "OrderPlaced, version 1: total is integer in stored events, and the lift reads string",
			notes: "OrderPlaced has version 2: deploy its subscribers before its publishers. Those that know only version 1 retry the new events, and eventually give up\n" +
				"OrderPlaced, version 1: the lift knows currency, which stored events do not have",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			got := Check(describe(t, tt.before...), describe(t, tt.after...))
			breaks := strings.Join(got.Breaks, "\n")
			notes := strings.Join(got.Notes, "\n")
			if breaks != tt.breaks || notes != tt.notes {
				t.Errorf("breaks: %s\nnotes: %s", breaks, notes)
			}
		})
	}
}

// TestCheckFindsEveryField removes each field of a large type in turn.
func TestCheckFindsEveryField(t *testing.T) {
	t.Parallel()
	d := describe(t, define[everything]())
	names := d.events()[0].newestDefined().Payload
	for _, name := range slices.Clone(names.Required) {
		less := describe(t, define[everything]())
		delete(less.events()[0].newestDefined().Payload.Properties, name)
		if got := Check(d, less); len(got.Breaks) != 1 || got.Breaks[0] != "OrderPlaced, version 1: "+name+" is gone" {
			t.Errorf("without %s: %q", name, got)
		}
		if got := Check(less, d); len(got.Breaks)+len(got.Notes) > 0 {
			t.Errorf("with %s: %q", name, got)
		}
	}
}

// typeChange replaces a Go type without a new version.
type typeChange struct{ before, after reflect.Type }

func changeOf[Before, After any]() typeChange {
	return typeChange{reflect.TypeFor[Before](), reflect.TypeFor[After]()}
}

type verdict string

const (
	wantPass    verdict = "a pass"
	wantFailure verdict = "a failure"
)

// checkEverywhere makes the change inside every sequence of up to two containers.
func (c typeChange) checkEverywhere(t *testing.T, want verdict) {
	t.Run(fmt.Sprint(c.before, " to ", c.after), func(t *testing.T) {
		for _, outer := range containers {
			for _, inner := range containers {
				before := retyped{placed, outer(inner(c.before))}
				after := retyped{placed, outer(inner(c.after))}
				got := Check(describe(t, before), describe(t, after))
				failed := len(got.Breaks)+len(got.Unknown) > 0
				if failed != (want == wantFailure) {
					t.Fatalf("%s: got %q, want %s", after.data, got, want)
				}
			}
		}
	})
}

var containers = []func(reflect.Type) reflect.Type{
	func(t reflect.Type) reflect.Type { return t },
	reflect.PointerTo,
	reflect.SliceOf,
	func(t reflect.Type) reflect.Type { return reflect.ArrayOf(2, t) },
	func(t reflect.Type) reflect.Type { return reflect.MapOf(reflect.TypeFor[string](), t) },
	func(t reflect.Type) reflect.Type { return structWith(t, `json:"part"`) },
	func(t reflect.Type) reflect.Type { return structWith(t, `json:"part,omitzero"`) },
}

func structWith(t reflect.Type, tag reflect.StructTag) reflect.Type {
	return reflect.StructOf([]reflect.StructField{{Name: "Part", Type: t, Tag: tag}})
}

// retyped is a definition whose type is made at run time.
type retyped struct {
	Definition
	data reflect.Type
}

func (r retyped) DataTypes() map[int]reflect.Type { return map[int]reflect.Type{1: r.data} }

type optionalAmount struct {
	Amount int `json:"amount,omitempty"`
}

func TestCheckFailsForARename(t *testing.T) {
	t.Parallel()
	for _, part := range []reflect.Type{reflect.TypeFor[int](), reflect.TypeFor[*int](), reflect.TypeFor[[]item]()} {
		for _, before := range []reflect.StructTag{`json:"amount"`, `json:"amount,omitempty"`, `json:"amount,omitzero"`} {
			for _, after := range []reflect.StructTag{`json:"cents"`, `json:"cents,omitzero"`, `json:"Amount,omitempty"`} {
				typeChange{structWith(part, before), structWith(part, after)}.checkEverywhere(t, wantFailure)
			}
		}
	}
	changeOf[struct{ *item }, struct{ *inner }]().checkEverywhere(t, wantFailure)
	changeOf[optionalAmount, struct{ Price optionalAmount }]().checkEverywhere(t, wantFailure)
}

func TestCheckPassesAnOptionalFieldThatComesOrGoes(t *testing.T) {
	t.Parallel()
	type more struct {
		item
		optionalAmount
	}
	type pair[A, B any] struct {
		First  A
		Second B
	}
	changeOf[item, more]().checkEverywhere(t, wantPass)
	changeOf[more, item]().checkEverywhere(t, wantPass)
	changeOf[pair[more, item], pair[item, more]]().checkEverywhere(t, wantPass)
}
