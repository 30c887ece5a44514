package queue

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"reflect"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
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
		if err != nil {
			t.Fatal(err)
		}
		expect.Equal(t, "isEnvelope", isEnvelope, true, "the payload has a version and data")
		want := &event.Event{
			ID: 42, PublicID: event.PublicID(testNamespace, 42, noon), AggregateType: "order", AggregateID: uuid.UUID{15: 7},
			Type: "OrderPaid", OccurredAt: noon, Attempt: 3,
			Version: 3, Data: []byte(`{"n": 9007199254740993}`), Metadata: event.Metadata{CorrelationID: "c"},
		}
		if !reflect.DeepEqual(e, want) {
			t.Errorf("event = %+v, want %+v", e, want)
		}
	})
	t.Run("a payload that the server could not send is an error", func(t *testing.T) {
		t.Parallel()
		r := sampleRow("")
		r.Unreadable = errors.New("missing chunk")
		if _, _, err := r.Decode(testNamespace); !errors.Is(err, r.Unreadable) {
			t.Errorf("error = %v, want the server's error: a handler would get an empty event", err)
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
				t.Errorf("%s: error = %v, want errInvalidTime: %t", name, err, !tc.ok)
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
	expect.Equal(t, "size", small.size(), 1+RowOverhead, "the row itself counts too")
	expect.Equal(t, "size", large.size(), 1000+RowOverhead, "each byte of the payload counts")
}

func TestCopiesOfARowShareOneDecoding(t *testing.T) {
	t.Parallel()
	calls := 0
	want := &event.Event{ID: 42}
	decode := func(*Row) (*event.Event, error) {
		calls++
		return want, errInvalidTime
	}
	shared := sampleRow("1")
	shared.ShareDecoding()
	for _, r := range []*Row{sampleRow("1"), new(*shared), new(*shared)} {
		e, err := r.Event(decode)
		expect.Equal(t, "event", e, want, "decode has returned it")
		expect.Equal(t, "error", err, errInvalidTime, "decode has returned it")
	}
	expect.Equal(t, "calls of decode", calls, 2, "the lone row needs one, and the copies another")
}

func TestMomentsKeepTheOrderOfTimes(t *testing.T) {
	t.Parallel()
	at := func(when time.Time) Moment { return MomentOf(pgtype.Timestamptz{Time: when, Valid: true}) }
	infinite := func(sign pgtype.InfinityModifier) Moment {
		return MomentOf(pgtype.Timestamptz{InfinityModifier: sign, Valid: true})
	}
	expect.Equal(t, "NULL", MomentOf(pgtype.Timestamptz{}), Never, "it has not happened")
	expect.Equal(t, "infinity", infinite(pgtype.Infinity), Never, "it is after every time")
	expect.Equal(t, "-infinity", infinite(pgtype.NegativeInfinity), Always, "it is before every time")
	ascending := []Moment{Always, at(time.Unix(-1, 0)), at(noon), at(noon.Add(time.Microsecond)), Never}
	for i, a := range ascending {
		for j, b := range ascending {
			expect.Equal(t, fmt.Sprintf("moment %d is before moment %d", i, j), a.Before(b), i < j, "the list is ascending")
		}
	}
}

func TestCostOfOutcomes(t *testing.T) {
	t.Parallel()
	receipt := &dispatch.Outcome{Kind: dispatch.Delivered, Receipt: true}
	for name, tc := range map[string]struct {
		outcome              Outcome
		holdsLane, writesRow bool
	}{
		"a plain success is only marked": {Outcome{testRow(100, Pending), Delivered}, false, false},
		"a receipt must be deleted":      {Outcome{testRow(100, Pending), receipt}, false, true},
		"a failure blocks its aggregate": {Outcome{testRow(100, Pending), &unreachable}, true, true},
		"a retry was blocking":           {Outcome{testRow(100, Due), Delivered}, true, true},
		"a replay was blocking":          {Outcome{owedRow(100, Pending), Delivered}, true, true},
	} {
		expect.Equal(t, "HoldsLane", tc.outcome.HoldsLane(), tc.holdsLane, name)
		expect.Equal(t, "WritesRow", tc.outcome.WritesRow(), tc.writesRow, name)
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
