package inbox_test

import (
	"context"
	"fmt"
	"log"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

// sliceReader implements message.Reader. The slice stands in for the queue of a real broker.
type sliceReader struct {
	bodies []string
	offset int                // the position of the first unacknowledged message
	stop   context.CancelFunc // ends the example after the last message
}

func (r *sliceReader) Connect(context.Context) error { return nil }

func (r *sliceReader) Next(_ context.Context, batch *message.Batch) error {
	// An invalid message is not a failure of the reader. The inbox keeps it as a dead letter.
	_ = batch.AddMessage(&cloudevent.Message{
		Place: fmt.Sprint("offset ", r.offset),
		Body:  []byte(r.bodies[r.offset]),
	})
	return nil
}

func (r *sliceReader) Confirm(context.Context) error {
	r.offset++
	if r.offset == len(r.bodies) {
		r.stop()
	}
	return nil
}

func (r *sliceReader) Close() {}

// An inbox consumes a custom source. For a built-in broker, get the source from [sink.ParseSource].
func ExampleInbox_Consume() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, drop := exampleDatabase() // use your own migrated database
	defer drop()

	reader := &sliceReader{
		bodies: []string{
			`{"specversion": "1.0", "source": "/shop", "id": "1", "type": "OrderPlaced"}`,
			`not a CloudEvent`,
			`{"specversion": "1.0", "source": "/shop", "id": "2", "type": "OrderPaid"}`,
		},
		stop: stop,
	}
	address := &sink.Address{Scheme: "slice", Hosts: []string{"local"}}
	source := message.NewSource(address, "ce_", reader)

	in, err := inbox.New(inbox.Config{DB: db.Pool})
	if err != nil {
		log.Fatal(err)
	}
	if err := in.Consume(ctx, source); err != nil {
		log.Fatal(err)
	}

	const query = "SELECT array_agg(event_type ORDER BY id) FROM events.outbox"
	var stored []string
	if err := db.Pool.QueryRow(context.Background(), query).Scan(&stored); err != nil {
		log.Fatal(err)
	}
	fmt.Println(stored)
	// Output:
	// [OrderPlaced outbox.refused OrderPaid]
}
