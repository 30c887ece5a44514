package eventdata_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/eventdata"
)

// reader passes an event to a handler of one type, and returns its error.
type reader func(t testing.TB, version int, data string) error

func read[T any](t testing.TB, version int, data string) error {
	t.Helper()
	called := false
	h := eventdata.Unversioned(func(context.Context, *event.Event, T) error {
		called = true
		return nil
	})
	err := h.Handle(t.Context(), &event.Event{Type: "Paid", Version: version, Data: []byte(data)})
	if called != (err == nil) || !called && !errors.Is(err, eventdata.ErrDecode) {
		t.Errorf("%s: called = %t and error = %v, want either a call or ErrDecode", data, called, err)
	}
	return err
}

// wantError checks that err contains want, or is nil if want is empty.
func wantError(t testing.TB, data string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: error = %v, want %q", data, err, want)
	}
}

type Payment struct {
	Order  int `json:"order"`
	Amount int `json:"amount"`
}

// aliased decodes itself with encoding/json.
type aliased struct {
	ByMail map[string]Payment
}

func (a *aliased) UnmarshalJSON(text []byte) error {
	type plain aliased
	return json.Unmarshal(text, (*plain)(a))
}

type nested []nested

func TestAStructReadsOnlyTheFirstVersion(t *testing.T) {
	t.Parallel()
	const object = `{"order": 1, "amount": 2}`
	for _, tt := range []struct {
		read      reader
		data      string
		firstOnly bool
	}{
		{read[Payment], object, true},
		{read[**Payment], object, true},
		{read[struct{ Payment }], object, true},
		{read[[]Payment], `[]`, true},
		{read[[1]*Payment], `[` + object + `]`, true},
		{read[map[string][]Payment], `{}`, true},
		{read[aliased], `{}`, true},
		{read[*time.Time], `null`, true},

		{read[json.RawMessage], object, false},
		{read[any], object, false},
		{read[map[string]any], object, false},
		{read[struct{}], object, false},
		{read[map[string]struct{}], `{}`, false},
		{read[nested], `[[]]`, false},
		{read[int], `1`, false},
	} {
		for version := range 4 {
			want := ""
			if tt.firstOnly && version > 1 {
				want = "only from version 1: subscribe through a definition"
			}
			wantError(t, tt.data, tt.read(t, version, tt.data), want)
		}
	}
}

func TestAMisspeltEnvelopeFailsUnlessTheStructDescribesIt(t *testing.T) {
	t.Parallel()
	type versioned struct{ Version, Amount int }
	type adopted struct {
		Data  Payment
		Added int
	}
	const data = `{"order": 1, "amount": 2}`
	for _, tt := range []struct {
		read          reader
		payload, want string
	}{
		{read[Payment], `{"version": 1, "dtaa": ` + data + `}`, `is present: a misspelt envelope? "dtaa"`},
		{read[versioned], `{"version": 1, "dtaa": ` + data + `}`, `Amount is missing: a misspelt envelope? "dtaa"`},
		{read[versioned], `{"version": 0, "data": ` + data + `}`, `a misspelt envelope? "version" is not`},
		{read[adopted], `{"data": ` + data + `}`, ""},
		{read[adopted], `{"version": "1.0", "data": ` + data + `, "metadata": {"by": "me"}}`, ""},
	} {
		wantError(t, tt.payload, tt.read(t, 0, tt.payload), tt.want)
	}
}
