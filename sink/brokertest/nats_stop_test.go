package brokertest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink/cloudevent"
)

// An inbox that stops during its first batch acknowledges that batch. The test has many rounds,
// because the inbox's first pull runs in a goroutine of the client.
func TestNATSInboxAcknowledgesItsFirstBatch(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	sendUntilTaken(t, open(t, b.Address), newEvent("order"))
	js := jetStream(t, b.server)
	for round := range 30 {
		group := fmt.Sprint("billing", round)
		source, err := openSource(b.Address+"&group="+group, zerolog.Nop())
		must(t, err)
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		must(t, source.Run(ctx, func(context.Context, []*cloudevent.Event) error {
			stop()
			return nil
		}))
		consumer, err := js.Consumer(t.Context(), "OUTBOX", group)
		must(t, err)
		if consumer.CachedInfo().AckFloor.Stream != 1 {
			t.Fatal("the stored event is not acknowledged")
		}
	}
}
