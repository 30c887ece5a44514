package brokertest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
)

// Each of Kafka's error codes, and some that it does not have yet, is the lasting response to the
// batches that contain one event.
func TestKafkaErrorCodes(t *testing.T) {
	t.Parallel()
	effects := map[string][]int16{
		"dead letter": {10, 18},
		"attempt":     {17, 87},
		"ambiguous":   {2, 43, 44},
		"topic waits": {3, 5, 6, 7, 9, 19, 20, 29, 32, 74, 75, 100, 103},
		"slower":      {89},
	}
	b := startFakeKafka(t)
	createTopic(t, b.server, "codes", 1, "20000")
	b.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
		b.kafka.KeepControl()
		produce, ok := request.(*kmsg.ProduceRequest)
		if !ok {
			return nil, nil, false
		}
		var reason kerr.Error
		_, rest, _ := bytes.Cut(produce.Topics[0].Partitions[0].Records, []byte("refuse with"))
		_, _ = fmt.Sscanf(string(rest), "%d", &reason.Code)
		response := refusal(produce, &reason)
		partition := &response.Topics[0].Partitions[0]
		partition.ErrorMessage = new("about the batch")
		partition.ErrorRecords = []kmsg.ProduceResponseTopicPartitionErrorRecord{{ErrorMessage: new("about the record")}}
		return response, nil, reason.Code != 0
	})

	var group sync.WaitGroup
	for code := int16(-1); code < 150; code++ {
		if code == 0 {
			continue
		}
		want := "all wait"
		for effect, codes := range effects {
			if slices.Contains(codes, code) {
				want = effect
			}
		}
		s := openUnchecked(t, "kafka://"+b.server+"/codes")
		group.Go(func() {
			events := numbered(3, 3, "order")
			events[1].Data = fmt.Appendf(nil, `"refuse with %d"`, code)
			errs := sendAll(t, s, events...)
			text := fmt.Sprint(errs[1])
			got := effectOf(t, errs[1])
			if got != want || !strings.Contains(text, "about the batch") || !strings.Contains(text, "about the record") {
				t.Errorf("code %d: want %q and the broker's texts, got %q: %s", code, want, got, text)
			}
			mayCost := want == "dead letter" || want == "attempt" || want == "ambiguous"
			if others := cmp.Or(errs[0], errs[2]); mayCost && others != nil {
				t.Errorf("code %d costs other events an attempt: %v", code, others)
			}
		})
	}
	group.Wait()
}

// effectOf describes what a worker makes of a sink's error.
func effectOf(t *testing.T, failure error) string {
	d, err := dispatch.New(dispatch.Config{})
	must(t, err)
	must(t, d.Subscribe("Paid", "kafka", dispatch.HandlerFunc(func(context.Context, *event.Event) error { return failure })))
	o := d.Dispatch(t.Context(), 0, &event.Event{Type: "Paid", Attempt: 1})
	switch {
	case o.Kind == dispatch.Dead:
		return "dead letter"
	case o.Scope == dispatch.ScopeEvent:
		return "attempt"
	case !o.Free:
		return "ambiguous"
	}
	return map[dispatch.Scope]string{dispatch.ScopeDestination: "topic waits", dispatch.ScopeRate: "slower", dispatch.ScopeReceiver: "all wait"}[o.Scope]
}

// A service may give no producer ids. Its events wait, unless the address accepts that.
func TestKafkaWithoutProducerIDs(t *testing.T) {
	t.Parallel()
	for _, reason := range []*kerr.Error{kerr.ClusterAuthorizationFailed, kerr.InvalidRecord, kerr.CoordinatorLoadInProgress, nil} {
		b := startFakeKafka(t)
		b.kafka.ControlKey(kmsg.InitProducerID.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
			b.kafka.KeepControl()
			if reason == nil {
				return nil, errors.New("close the connection"), true
			}
			return &kmsg.InitProducerIDResponse{Version: request.GetVersion(), ErrorCode: reason.Code}, nil, true
		})
		if reason != nil && !reason.Retriable {
			wantNotReady(t, b.Address, "?idempotent=false")
		}
		refused := openUnchecked(t, b.Address).Handle(t.Context(), newEvent("order"))
		wantWaiting(t, refused, dispatch.ScopeReceiver, "?idempotent=false")
		sendUntilTaken(t, open(t, b.Address+"&idempotent=false"), numbered(10, 2, "order")...)
		checkArrived(t, b.Read(t), 10)
	}
}

// After an unknown result, no refusal makes the partition's next batch go under another id, except
// one of that id itself.
func TestKafkaKeepsTheProducerID(t *testing.T) {
	t.Parallel()
	for _, reason := range []*kerr.Error{kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, kerr.NotEnoughReplicas, kerr.InvalidRecord} {
		b := startFakeKafka(t)
		s := open(t, b.Address)
		events := numbered(2, 1, "order")
		sendUntilTaken(t, s, events[0])
		headers := make(chan kmsg.RecordBatch, 100)
		b.kafka.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
			b.kafka.KeepControl()
			produce, ok := request.(*kmsg.ProduceRequest)
			if !ok {
				return nil, nil, false
			}
			var header kmsg.RecordBatch
			must(t, header.ReadFrom(produce.Topics[0].Partitions[0].Records))
			headers <- header
			if len(headers) == 1 {
				return nil, errors.New("close the connection"), true
			}
			return refusal(produce, reason), nil, len(headers) == 2
		})
		_ = s.Handle(t.Context(), events[1])
		must(t, s.Handle(t.Context(), events[1]))
		unknown := <-headers
		<-headers
		next := <-headers
		if next.ProducerID != unknown.ProducerID || next.ProducerEpoch <= unknown.ProducerEpoch {
			t.Errorf("%s: id %d, epoch %d follows id %d, epoch %d", reason.Message, next.ProducerID, next.ProducerEpoch, unknown.ProducerID, unknown.ProducerEpoch)
		}
	}
}
