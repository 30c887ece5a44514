package states

import (
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/schema"
)

func TestStateOfOwedRow(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		rule string
		row  eventsdb.OwedOfRow
		want State
	}{
		{"a row without attempts or an error has not failed", eventsdb.OwedOfRow{}, Waiting},
		{"an attempt is a failure, even without an error", eventsdb.OwedOfRow{RetryCount: 1}, Retrying},
		{"an error is a failure, even if it cost no attempt", eventsdb.OwedOfRow{LastError: new("Unavailable")}, Retrying},
		{"a row that is never due is a dead letter", eventsdb.OwedOfRow{RetryCount: 1, NextRetryAt: infinity}, Dead},
		{"a retried dead letter keeps its count, but is not dead", eventsdb.OwedOfRow{RetryCount: schema.DeadRetryCount}, Retrying},
	} {
		if got := owedDelivery(tc.row).State; got != tc.want {
			t.Errorf("state = %s, want %s: %s", got, tc.want, tc.rule)
		}
	}
}

func TestParts(t *testing.T) {
	t.Parallel()
	got := []Part{
		Delivery{Subscriber: "crm"}.Part(2),
		Delivery{Subscriber: "mail"}.Part(1),
		Delivery{Subscriber: "mail", FromEventRow: true}.Part(2),
	}
	slices.SortFunc(got, CompareParts)
	if want := []Part{{1, "mail"}, {2, ""}, {2, "crm"}}; !slices.Equal(got, want) {
		t.Errorf("parts = %v, want %v: they sort by event first, and a state in the row has no subscriber", got, want)
	}
}
