package queue

import (
	"encoding/json"
	"errors"
	"math"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/event"
)

var testNamespace = uuid.MustParse("6ba7b810-9dad-11d1-80b4-00c04fd430c8")

func sampleRow(payload string) *Row {
	return &Row{
		ID: 42, Aggregate: Aggregate{"order", uuid.UUID{15: 7}}, EventType: "OrderPaid", Payload: json.RawMessage(payload),
		OccurredAt: pgtype.Timestamptz{Time: noon.In(time.FixedZone("", 3600)), Valid: true}, RetryCount: 2, State: Due,
	}
}

func TestDecode(t *testing.T) {
	t.Parallel()
	t.Run("an envelope", func(t *testing.T) {
		t.Parallel()
		e, isEnvelope, err := sampleRow(`{"version": 3, "data": {"n": 9007199254740993}, "metadata": {"correlation_id": "c"}}`).Decode(testNamespace)
		if err != nil || !isEnvelope {
			t.Fatalf("envelope: %t, %v", isEnvelope, err)
		}
		if e.ID != 42 || e.AggregateType != "order" || e.AggregateID != (uuid.UUID{15: 7}) || e.Type != "OrderPaid" {
			t.Errorf("event %+v", e)
		}
		if e.Version != 3 || string(e.Data) != `{"n": 9007199254740993}` || e.Metadata.CorrelationID != "c" {
			t.Errorf("version %d, data %s, metadata %+v", e.Version, e.Data, e.Metadata)
		}
		if !e.OccurredAt.Equal(noon) || e.OccurredAt.Location() != time.UTC || e.PublicID != event.PublicID(testNamespace, 42, noon) {
			t.Errorf("occurred at %s, public id %s", e.OccurredAt, e.PublicID)
		}
		if e.Attempt != 3 {
			t.Errorf("attempt %d", e.Attempt)
		}
	})
	t.Run("a payload that is not an envelope is delivered whole, with version 0", func(t *testing.T) {
		t.Parallel()
		for _, payload := range []string{`{"version": 0, "data": 1}`, `{"amount": 1.50}`, `[1, 2]`, `"text"`, `null`} {
			e, isEnvelope, err := sampleRow(payload).Decode(testNamespace)
			if err != nil || isEnvelope || e.Version != 0 || string(e.Data) != payload {
				t.Errorf("%s: envelope: %t, %v, version %d, data %s", payload, isEnvelope, err, e.Version, e.Data)
			}
		}
	})
	t.Run("a time that JSON cannot represent", func(t *testing.T) {
		t.Parallel()
		year := func(y int) pgtype.Timestamptz {
			return pgtype.Timestamptz{Time: time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC), Valid: true}
		}
		for name, tc := range map[string]struct {
			at pgtype.Timestamptz
			ok bool
		}{
			"null":      {pgtype.Timestamptz{}, false},
			"infinity":  {pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.Infinity}, false},
			"-infinity": {pgtype.Timestamptz{Valid: true, InfinityModifier: pgtype.NegativeInfinity}, false},
			"-1":        {year(-1), false},
			"0":         {year(0), true},
			"9999":      {year(9999), true},
			"10000":     {year(10000), false},
			// Events are delivered in UTC, where this time falls into the year 10000.
			"10000 UTC": {pgtype.Timestamptz{Time: time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -2*3600)), Valid: true}, false},
		} {
			r := sampleRow(`{"version": 1, "data": 1}`)
			r.OccurredAt = tc.at
			e, _, err := r.Decode(testNamespace)
			if (err == nil) != tc.ok || (err != nil && !errors.Is(err, errInvalidTime)) {
				t.Errorf("%s: %v", name, err)
				continue
			}
			if _, err := json.Marshal(e); err != nil {
				t.Errorf("%s: the delivered event cannot be marshalled: %v", name, err)
			}
		}
	})
}

func TestRowSize(t *testing.T) {
	t.Parallel()
	small := sampleRow(`1`)
	large := sampleRow(string(make([]byte, 1000)))
	if d := large.size() - small.size(); d != 999 || small.size() <= 1 {
		t.Errorf("sizes %d and %d", small.size(), large.size())
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"version": 1, "data": {}}`), int64(0), int32(0), int8(0))
	f.Add([]byte(`{"version": 1, "data": {}, "metadata": {"traceparent": 1}}`), int64(math.MaxInt64), int32(math.MaxInt32), int8(0))
	f.Add([]byte(`null`), int64(math.MinInt64), int32(9), int8(1))
	f.Add([]byte("{\"\x8a\": {}}"), int64(0), int32(0), int8(0))
	f.Fuzz(func(t *testing.T, payload []byte, us int64, retryCount int32, infinity int8) {
		if !json.Valid(payload) || retryCount < 0 {
			t.Skip("the column's type does not allow it")
		}
		r := sampleRow(string(payload))
		r.OccurredAt = pgtype.Timestamptz{Time: time.UnixMicro(us), Valid: true, InfinityModifier: pgtype.InfinityModifier(infinity % 2)}
		r.RetryCount = retryCount
		e, isEnvelope, err := r.Decode(testNamespace)
		if !utf8.Valid(payload) { // json.Valid accepts that, and so does a SQL_ASCII database
			if err == nil {
				t.Error("a payload that is not UTF-8 was decoded")
			}
			return
		}
		if err != nil {
			if !errors.Is(err, errInvalidTime) {
				t.Error(err)
			}
			return
		}
		if isEnvelope != (e.Version > 0) || (!isEnvelope && string(e.Data) != string(payload)) {
			t.Errorf("envelope: %t, version %d, data %s", isEnvelope, e.Version, e.Data)
		}
		if e.Attempt != int(retryCount)+1 {
			t.Errorf("attempt %d after %d failures", e.Attempt, retryCount)
		}
		if _, err := json.Marshal(e); err != nil {
			t.Error(err)
		}
	})
}

var noon = time.Date(2024, 5, 17, 12, 0, 0, 0, time.UTC)
