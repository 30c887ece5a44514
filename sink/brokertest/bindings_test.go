package brokertest

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Other producers percent-encode attributes, as the NATS binding says. The sink does not.
func TestNATSBinding(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	b := Brokers["nats"](t)
	own := &event.Event{PublicID: uuid.New(), AggregateType: "order", Type: "T", OccurredAt: time.Now(), Data: []byte("1")}
	own.Metadata.CorrelationID = "a%20b"
	if err := open(t, b.Address).Handle(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	if got := b.Read(t); len(got) != 1 || got[0].Headers["ce-datacontenttype"] != "application/json" {
		t.Errorf("sent %+v", got)
	}
	foreign := map[string]string{"Id": "1", "source": "/s", "type": "T", "subject": "5%20%E2%82%AC", "datacontenttype": "text/plain"}
	if err := write["nats"](t.Context(), b, foreign, "2"); err != nil {
		t.Fatal(err)
	}
	defer consume(t, b, db.Pool)()
	waitUntil(t, db, 1, `payload @> '{"data": 1, "metadata": {"correlation_id": "a%20b"}}'`)
	waitUntil(t, db, 1, `payload @> '{"data": "2", "metadata": {"cloudevent": {"subject": "5 €"}}}'`)
}
