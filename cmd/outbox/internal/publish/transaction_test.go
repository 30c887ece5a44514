package publish

import (
	"encoding/json"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// txStatus marshals as the transaction status that its connection has at that moment.
type txStatus struct{ conn *pgx.Conn }

func (s txStatus) MarshalJSON() ([]byte, error) {
	return json.Marshal(string(s.conn.PgConn().TxStatus()))
}

func TestEventsAreEncodedOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	conn := db.Connect(t)
	m := outbox.Message{AggregateType: "a", AggregateKey: "1", EventType: "E", Data: txStatus{conn}}
	if _, err := outbox.PublishBatch(t.Context(), autocommit{conn}, []outbox.Message{m}); err != nil {
		t.Fatal(err)
	}
	var status string
	err := db.Pool.QueryRow(t.Context(), "SELECT payload ->> 'data' FROM events.outbox").Scan(&status)
	if status != "I" || err != nil {
		t.Errorf("status %q, want I for idle: %v", status, err)
	}
}
