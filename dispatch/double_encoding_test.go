package dispatch_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

func TestDataEncodedTwice(t *testing.T) {
	t.Parallel()
	for data, warnings := range map[string]int{
		`"{\"secret\": 1}"`: 2, `"[1]\n"`: 2, `{"a": "{}"}`: 0, `"[note] text"`: 0, `"{name}"`: 0, `"42"`: 0, `""`: 0,
	} {
		var log logBuffer
		d := newDispatcher(t, dispatch.Config{Log: log.logger()})
		if err := d.Subscribe("*", "mail", dispatch.HandlerFunc(succeed)); err != nil {
			t.Fatal(err)
		}
		e := newEvent()
		e.Data = []byte(data)
		for _, e.Type = range []string{"A", "B", "A", "B"} {
			if out := d.Dispatch(t.Context(), 0, e); out.Kind != dispatch.Delivered || string(e.Data) != data {
				t.Errorf("%s: got %+v and the data %s, want it delivered unchanged", data, out, e.Data)
			}
		}
		if text := log.String(); strings.Count(text, "data_encoded_twice") != warnings || strings.Contains(text, "secret") {
			t.Errorf("%s: want %d warnings, and no data: %s", data, warnings, text)
		}
		err := dispatch.Typed(func(context.Context, *event.Event, struct{ N int }) error { return nil }).Handle(t.Context(), e)
		if !errors.Is(err, dispatch.ErrDecode) || strings.Contains(err.Error(), "JSON twice") != (warnings > 0) {
			t.Errorf("%s: error = %v, want ErrDecode, with a hint at double encoding: %t", data, err, warnings > 0)
		}
	}
}

func TestSearchForDoubleEncodingIsBounded(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		types, events int    // the earlier events, and the number of their types
		data          string // of the earlier events
		then          string // the type of an event that is encoded twice
		want          string
	}{
		{"the 100th suspicious event of a type is checked", 1, 99, `"[note]"`, "0", "warn"},
		{"the 101st is not", 1, 100, `"[note]"`, "0", ""},
		{"a 101st type is not checked", 100, 100, `"[note]"`, "new", ""},
		{"the first 100 types still are", 100, 100, `"[note]"`, "0", "warn"},
		{"ordinary strings use up no check", 1, 100, `"note"`, "0", "warn"},
		{"arrays use up no check", 1, 100, `[{}]`, "0", "warn"},
		{"a lone quote uses up no check", 1, 100, `"`, "0", "warn"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			d, seen := newObserved(t, dispatch.Config{})
			must(t, d.Subscribe("*", "mail", dispatch.HandlerFunc(succeed)))
			for i := range tc.events {
				d.Dispatch(t.Context(), 0, &event.Event{Type: fmt.Sprint(i % tc.types), Data: []byte(tc.data)})
			}
			d.Dispatch(t.Context(), 0, &event.Event{Type: tc.then, Data: []byte(`"{}"`)})
			wantEqual(t, "lines of data_encoded_twice", seen.levels(t, "data_encoded_twice"), tc.want)
		})
	}
}
