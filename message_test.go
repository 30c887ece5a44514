package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/publish"
)

var aggregateID = uuid.MustParse("0198a3c4-7a52-7cc3-98c4-dc0c0c07398f")

// message returns a valid message.
func message() Message {
	return Message{AggregateType: "order", AggregateID: aggregateID, EventType: "OrderPlaced", Data: map[string]int{"total": 1}}
}

func TestInvalidMessageError(t *testing.T) {
	t.Parallel()
	t.Run("lists every problem", func(t *testing.T) {
		t.Parallel()
		invalid := Message{Data: func() {}, Version: -1}
		_, err := Publish(t.Context(), neverQueried{t: t}, invalid)
		_, reason := json.Marshal(invalid.Data) // Its wording depends on the release of Go.
		want := "invalid message: aggregate_type: is empty; aggregate_id: is the nil UUID; event_type: is empty; " +
			"data: " + reason.Error() + "; version: -1 is less than 1"
		if err.Error() != want {
			t.Fatalf("got  %s\nwant %s", err, want)
		}
		var unsupported *json.UnsupportedTypeError
		if !errors.As(err, &unsupported) || unsupported.Type.Kind() != reflect.Func {
			t.Fatalf("encoding/json's error is lost in %v", err)
		}
	})
	t.Run("names the position in a batch", func(t *testing.T) {
		t.Parallel()
		bad := message()
		worse := message()
		bad.EventType = ""
		worse.Version = -2
		worse.CausationID = "\x00"
		_, err := PublishBatch(t.Context(), neverQueried{t: t}, []Message{message(), bad, message(), worse})
		want := "invalid message: message 1: event_type: is empty; message 3: version: -2 is less than 1; message 3: causation_id: contains NUL"
		if err.Error() != want {
			t.Fatalf("got  %s\nwant %s", err, want)
		}
		var field FieldError
		if !errors.As(err, &field) || field.Index != 1 || field.Field != "event_type" {
			t.Fatalf("first problem = %+v, want the event_type of message 1", field)
		}
	})
}

// neverQueried fails the test if anything is sent to the database.
type neverQueried struct {
	Tx
	t *testing.T
}

func (n neverQueried) QueryRow(_ context.Context, sql string, _ ...any) pgx.Row {
	n.t.Fatalf("sent to the database: %s", sql)
	return nil
}

func BenchmarkMessageRow(b *testing.B) {
	type line struct {
		SKU   string  `json:"sku"`
		Qty   int     `json:"qty"`
		Price float64 `json:"price"`
	}
	type order struct {
		Note  string `json:"note"`
		Lines []line `json:"lines"`
	}
	value := order{Note: strings.Repeat("abcdefgh ", 50)}
	for range 15 {
		value.Lines = append(value.Lines, line{"A-1", 2, 19.99})
	}
	raw, err := json.Marshal(value)
	if err != nil {
		b.Fatal(err)
	}
	for name, data := range map[string]any{"struct": value, "raw": json.RawMessage(raw)} {
		b.Run(name, func(b *testing.B) {
			m := message()
			m.Data = data
			m.CorrelationID = "request-1"
			b.ReportAllocs()
			b.SetBytes(int64(len(raw)))
			for b.Loop() {
				r, problems := publish.Check(b.Context(), m.inContext(b.Context()))
				if problems != nil {
					b.Fatal(problems)
				}
				_ = r.Payload()
			}
		})
	}
}
