package sink

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/signature"
)

const (
	source = "/outbox/billing"
	// deadline is how long a test waits for something that must happen.
	deadline = 20 * time.Second
	// ladderStep is the retry policy's delay, which applies unless the handler requests another.
	ladderStep = 7 * time.Minute

	oldSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	newSecret = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func verify(t *testing.T, secret string, header http.Header, body []byte) error {
	t.Helper()
	keys, err := signature.Parse([]string{secret})
	if err != nil {
		t.Fatal(err)
	}
	return keys.Verify(header, body)
}

func newEvent(id int64) *event.Event {
	return &event.Event{
		ID:            id,
		PublicID:      event.PublicID(uuid.NameSpaceOID, id, time.Unix(1_700_000_000, 0)),
		AggregateType: "subscription",
		AggregateID:   uuid.MustParse("018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091"),
		Type:          "PaymentSucceeded",
		OccurredAt:    time.Unix(1_700_000_000, 0).UTC(),
		Version:       1,
		Data:          json.RawMessage(`{"amount": 4200}`),
		Attempt:       1,
	}
}

// outcome dispatches e to h once, and returns the dispatcher's decision.
func outcome(ctx context.Context, t *testing.T, h dispatch.Handler, e *event.Event) dispatch.Outcome {
	t.Helper()
	d, err := dispatch.New(dispatch.Config{Retry: fixedDelay{}, Timeout: deadline})
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Subscribe(dispatch.AnyType, "sink", h); err != nil {
		t.Fatal(err)
	}
	return d.Dispatch(ctx, 0, e)
}

type fixedDelay struct{}

func (fixedDelay) Delay(int) (time.Duration, bool) { return ladderStep, true }

// receive returns the next value of ch, or fails the test at the deadline.
func receive[T any](t *testing.T, ch <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-ch:
		return v
	case <-time.After(deadline):
		t.Fatalf("no %s within %s", what, deadline)
		panic("unreachable")
	}
}
