package dispatch_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestTyped(t *testing.T) {
	t.Parallel()
	type payment struct {
		Amount int64  `json:"amount"`
		Note   string `json:"note"`
	}
	for _, tc := range []struct {
		name   string
		data   string
		want   payment
		decode bool
	}{
		{"decodes the data", `{"amount":9007199254740993,"note":"x"}`, payment{9007199254740993, "x"}, true},
		{"ignores fields that it does not know", `{"amount":1,"new":{"a":[1]}}`, payment{Amount: 1}, true},
		{"rejects another type", `{"amount":"one"}`, payment{}, false},
		{"rejects a number that does not fit", `{"amount":1e400}`, payment{}, false},
		{"rejects invalid JSON", `{`, payment{}, false},
		{"rejects no data", ``, payment{}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			called := false
			h := dispatch.Typed(func(_ context.Context, e *event.Event, got payment) error {
				called = true
				if got != tc.want || e.ID != 42 {
					t.Errorf("got %+v of event %d", got, e.ID)
				}
				return nil
			})
			e := newEvent()
			e.Data = json.RawMessage(tc.data)
			err := h.Handle(t.Context(), e)
			if called != tc.decode || errors.Is(err, dispatch.ErrDecode) == tc.decode {
				t.Fatalf("called %v, error %v", called, err)
			}
		})
	}

	t.Run("data that does not decode is retried: the next attempt may be a newer worker's", func(t *testing.T) {
		t.Parallel()
		d := newDispatcher(t, dispatch.Config{})
		h := dispatch.Typed(func(context.Context, *event.Event, int) error { return nil })
		if err := d.Subscribe(eventType, "a", h); err != nil {
			t.Fatal(err)
		}
		out := d.Dispatch(t.Context(), 0, newEvent())
		wantEqual(t, "outcome", out.Kind, dispatch.Retry)
	})

	t.Run("passes the function's error on", func(t *testing.T) {
		t.Parallel()
		h := dispatch.Typed(func(context.Context, *event.Event, any) error { return errBoom })
		if err := h.Handle(t.Context(), newEvent()); !errors.Is(err, errBoom) || errors.Is(err, dispatch.ErrDecode) {
			t.Fatal(err)
		}
	})
}

type (
	amounts struct {
		Amount   int64  `json:"amount"`
		Currency string `json:"currency,omitempty"`
	}
	allOptional struct {
		Note  string    `json:"note,omitempty"`
		Since time.Time `json:"since,omitzero"`
	}
	Chain struct {
		*Chain
		Next int
	}
	hides struct {
		Hidden string `json:"-"`
		Shown  string `json:",omitempty"`
		Text   string
	}
	upper string
	// An embedded pointer can be decoded only under an exported name.
	Inners      = inners
	AllOptional = allOptional

	inners struct {
		Inner amounts
	}
	texts struct{ Text string }
)

func (t *texts) UnmarshalText(text []byte) error {
	t.Text = string(text)
	return nil
}

type custom struct{ Amount int }

func (c *custom) UnmarshalJSON([]byte) error { return nil }

// accepts reports whether a Typed handler for T is called for data. Version 0 stands for a payload
// without an envelope.
func accepts[T any](t *testing.T, data string, version int) (accepted bool, err error) {
	t.Helper()
	e := newEvent()
	e.Data = json.RawMessage(data)
	e.Version = version
	err = dispatch.Typed(func(context.Context, *event.Event, T) error {
		accepted = true
		return nil
	}).Handle(t.Context(), e)
	if accepted != (err == nil) || !accepted && !errors.Is(err, dispatch.ErrDecode) {
		t.Errorf("called = %t and error = %v, want either a call or ErrDecode", accepted, err)
	}
	return accepted, err
}

func TestTypedRefusesDataWithoutItsFields(t *testing.T) {
	t.Parallel()
	const (
		always = "always"
		never  = "never"
	)
	for _, tt := range []struct {
		name, data string
		accepts    func(t *testing.T, data string, version int) (bool, error)
		want       string
	}{
		{"a misspelt envelope", `{"version": 1, "dtaa": {"amount": 1}}`, accepts[amounts], never},
		{"another event", `{"name": "x"}`, accepts[amounts], never},
		{"an empty object", `{}`, accepts[amounts], never},
		{"null", `null`, accepts[amounts], never},
		{"one of its fields", `{"currency": "EUR"}`, accepts[amounts], always},
		{"fields with zero values", `{"amount": 0, "x": 1}`, accepts[amounts], always},
		{"a field that is null", `{"amount": null}`, accepts[amounts], always},
		{"a field in another case", `{"AMOUNT": 0}`, accepts[amounts], always},

		{"nothing, where all may be missing", `{}`, accepts[allOptional], always},
		{"null, where all may be missing", `null`, accepts[allOptional], always},
		{"fields of a newer producer, where all may be missing", `{"phone": "1"}`, accepts[allOptional], always},
		{"nothing, for pointers", `{}`, accepts[struct{ Fee *int }], always},
		{"null, for pointers", `null`, accepts[struct{ Fee *int }], always},
		{"other fields, for pointers", `{"phone": "1"}`, accepts[struct{ Fee *int }], always},
		{"anything, for a struct without fields", `{"name": "x"}`, accepts[struct{}], always},

		{"a pointer: another event", `{"name": "x"}`, accepts[*amounts], never},
		{"a pointer: a zero", `{"amount": 0}`, accepts[**amounts], always},
		{"a pointer: null", `null`, accepts[*amounts], always},

		{"an embedded field", `{"amount": 0}`, accepts[struct{ amounts }], always},
		{"no embedded field", `{"amounts": 0}`, accepts[struct{ amounts }], never},
		{"an embedded pointer: null fields", `{}`, accepts[struct{ *Inners }], always},
		{"an embedded struct with a name", `{"a": {}}`, accepts[struct {
			amounts `json:"a"`
		}], always},
		{"a field of an embedded struct with a name", `{"amount": 0}`, accepts[struct {
			amounts `json:"a"`
		}], never},
		{"an embedded type that is not a struct", `{"Inners": 0}`, accepts[struct {
			upper
			Inners int
		}], always},
		{"a struct that embeds itself", `{"next": 0}`, accepts[Chain], always},
		{"a struct that embeds itself: another event", `{"name": 0}`, accepts[Chain], never},
		{"a hidden field", `{"Hidden": "", "-": ""}`, accepts[hides], never},
		{"a field whose tag has no name", `{"Shown": ""}`, accepts[hides], always},
		{"an inner object may have none", `{"inner": {"name": "x"}}`, accepts[inners], always},

		{"a map", `{"name": "x"}`, accepts[map[string]string], always},
		{"a slice", `[]`, accepts[[]amounts], always},
		{"any", `{}`, accepts[any], always},
		{"text", `{}`, accepts[json.RawMessage], always},
		{"a number", `0`, accepts[int], always},
		{"a type that decodes itself", `{"name": "x"}`, accepts[custom], always},
		{"a type that decodes a string", `""`, accepts[texts], always},
		{"a type that embeds one that decodes itself", `"0001-01-01T00:00:00Z"`, accepts[struct{ time.Time }], always},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			want := tt.want == always
			for version := range 2 {
				if accepted, err := tt.accepts(t, tt.data, version); accepted != want {
					t.Errorf("version %d: accepted: %t (%v), want %t", version, accepted, err, want)
				}
			}
		})
	}

	t.Run("the error lists the expected keys, and only the misspelt one of the data", func(t *testing.T) {
		t.Parallel()
		_, err := accepts[amounts](t, `{"version": 1, "dtaa": {"amount": 4711}}`, 0)
		want := "event data does not decode into dispatch_test.amounts (version 0): none of the expected fields (amount, currency) is present: " +
			`a misspelt envelope? "dtaa" instead of "data"`
		if err.Error() != want {
			t.Errorf("%v\nwant %s", err, want)
		}
		_, err = accepts[amounts](t, `{}`, 1)
		if want := "(version 1): none of the expected fields (amount, currency) is present: follow the publisher's names, or tag"; !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want it to contain %q", err, want)
		}
	})
}

// checkRoundTrip checks that a Typed handler for T accepts the JSON encoding of a zero T.
func checkRoundTrip[T any](t *testing.T) {
	t.Helper()
	var empty T
	data, err := json.Marshal(empty)
	if err != nil {
		t.Fatal(err)
	}
	for version := range 2 {
		if accepted, err := accepts[T](t, string(data), version); !accepted {
			t.Errorf("%T, version %d: %v", empty, version, err)
		}
	}
}

// Map keys are payload, and the error is logged and stored.
func TestTypedErrorNamesFieldsButNoMapKeys(t *testing.T) {
	t.Parallel()
	type line struct {
		Cents int `json:"price"`
	}
	type data struct {
		ByMail map[string]line
		ByID   map[int][]*line
		Nested []map[string]map[string]line
	}
	for _, text := range []string{
		`{"ByMail": {"jane@example.org": {"price": true}}}`,
		`{"bymail": {"a/jane~": {"PRICE": true}}}`,
		`{"ByID": {"4711": [{"price": true}]}}`,
		`{"Nested": [{"jane": {"4711": {"price": true}}}]}`,
	} {
		_, err := accepts[data](t, text, 1)
		said := strings.ToLower(fmt.Sprint(err))
		if !strings.Contains(said, ".price") || strings.Contains(said, "jane") || strings.Contains(said, "4711") {
			t.Errorf("%s: error = %v, want the field price, and no key of a map", text, err)
		}
	}
}

func TestTypedTakesWhatItsTypeIsWrittenAs(t *testing.T) {
	t.Parallel()
	checkRoundTrip[amounts](t)
	checkRoundTrip[*amounts](t)
	checkRoundTrip[allOptional](t)
	checkRoundTrip[Chain](t)
	checkRoundTrip[hides](t)
	checkRoundTrip[inners](t)
	checkRoundTrip[time.Time](t)
	checkRoundTrip[struct{}](t)
	checkRoundTrip[struct{ amounts }](t)
	checkRoundTrip[struct{ *Inners }](t)
	checkRoundTrip[struct{ A, B *int }](t)
	checkRoundTrip[struct {
		Base amounts `json:",embed"`
	}](t)
	checkRoundTrip[struct {
		*AllOptional
		N int `json:"n,string"`
	}](t)
}

// Subscribe rejects types that encoding/json cannot decode into, or would always leave empty.
func TestTypedRefusesTypes(t *testing.T) {
	t.Parallel()
	type hidden struct{ amount int }
	type itself struct{ time.Time }
	for name, tt := range map[string]struct {
		handler dispatch.Handler
		want    string // substring of the error; empty if the type is valid
	}{
		"an embedded hidden string":  {typed[struct{ upper }](), "no field of struct { dispatch_test.upper } is exported"},
		"no exported field":          {typed[hidden](), "no field of dispatch_test.hidden is exported"},
		"a pointer to such a struct": {typed[*hidden](), "no field of dispatch_test.hidden is exported"},
		"a channel":                  {typed[chan int](), "cannot decode into chan int"},
		"an interface with methods":  {typed[error](), "cannot decode into the interface error"},
		"an empty struct":            {typed[struct{}](), ""},
		"a type that decodes itself": {typed[itself](), ""},
		"any":                        {typed[any](), ""},
		"a struct with a field":      {typed[struct{ Amount int }](), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, err := dispatch.New(dispatch.Config{})
			if err != nil {
				t.Fatal(err)
			}
			err = d.Subscribe("Paid", "receipts", tt.handler)
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%v, want %q", err, tt.want)
			}
		})
	}
	_ = hidden{}.amount
}

func typed[T any]() dispatch.Handler {
	return dispatch.Typed(func(context.Context, *event.Event, T) error { return nil })
}

func TestWrappedTypedHandlerStillRefusesItsType(t *testing.T) {
	t.Parallel()
	err := typed[struct{ upper }]().Handle(t.Context(), newEvent())
	wantContains(t, "error", fmt.Sprint(err), "no field of struct { dispatch_test.upper } is exported")
}

func TestAFieldThatStaysEmptyFailsTheEvent(t *testing.T) {
	t.Parallel()
	type invoice struct {
		Number int
		Name   struct{ upper }
	}
	_, err := accepts[invoice](t, `{"Number": 7, "Name": {"upper": "A"}}`, 1)
	wantContains(t, "error", fmt.Sprint(err), "Name (struct { dispatch_test.upper }) has a value for a field that is not exported")
}
