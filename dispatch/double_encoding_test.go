package dispatch_test

import (
	"context"
	"errors"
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
				t.Errorf("%s: %+v with %s", data, out, e.Data)
			}
		}
		if text := log.String(); strings.Count(text, "data_encoded_twice") != warnings || strings.Contains(text, "secret") {
			t.Errorf("%s: want %d warnings, and no data: %s", data, warnings, text)
		}
		err := dispatch.Typed(func(context.Context, *event.Event, struct{ N int }) error { return nil }).Handle(t.Context(), e)
		if !errors.Is(err, dispatch.ErrDecode) || strings.Contains(err.Error(), "JSON twice") != (warnings > 0) {
			t.Errorf("%s: %v", data, err)
		}
	}
}
