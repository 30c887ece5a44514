package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// hedgeDelay is how long [askAny] waits for one broker before it asks others too.
const hedgeDelay = 250 * time.Millisecond

// askAny makes a request that any broker can answer. It begins with the client, which learns the
// brokers' addresses that way. But the client waits for a broker that hangs, and hides errors
// behind its retries. So if it is slow, askAny also asks the URL's brokers and two others directly.
func askAny[R kmsg.Response](ctx context.Context, client *kgo.Client, ask func(context.Context, kmsg.Requestor) (R, error)) (none R, err error) {
	if ctx.Err() != nil {
		return none, ctx.Err()
	}
	discovered := client.DiscoveredBrokers()
	others := append(client.SeedBrokers(), discovered[:min(2, len(discovered))]...)
	responses := make(chan R, 1+len(others))
	failures := make(chan error, len(others))
	try := func(to kmsg.Requestor) {
		// Canceling the slower requests would close connections that other requests share.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), minDeliveryTimeout)
		defer cancel()
		response, err := ask(ctx, to)
		if to != client && len(discovered) == 0 && lacksCause(err) {
			// The client's request was ahead on this connection, and no other broker may be left to
			// report the cause.
			response, err = ask(ctx, to)
		}
		if err == nil {
			responses <- response
		} else if to != client {
			failures <- err
		}
	}

	go try(client)
	hedge := time.After(hedgeDelay)
	for left := len(others); left > 0; {
		select {
		case response := <-responses:
			return response, nil
		case <-hedge:
			for _, other := range others {
				go try(other)
			}
		case err = <-failures:
			left--
		case <-ctx.Done():
			return none, cmp.Or(err, ctx.Err())
		}
	}
	return none, err
}

// lacksCause reports whether a request failed only because an earlier one on its connection did.
// franz-go does not export that error.
func lacksCause(err error) bool {
	return err != nil && strings.HasPrefix(err.Error(), "the broker connection has died")
}

// These exceed the bytes that a produce request needs for its header, and beside each batch and the
// name of its topic.
const (
	requestOverhead = 300
	batchOverhead   = 32
)

// send sends each batch to its partition's leader, and sets its result.
func (s *kafkaSink) send(ctx context.Context, batches []*batch) {
	byLeader := make(map[node][]*batch)
	for _, b := range batches {
		switch leader := b.leader(); {
		case leader == node{}:
			b.err = kerr.LeaderNotAvailable
		case s.isHung(leader):
			b.err = &brokerError{broker: leader, err: context.DeadlineExceeded}
		default:
			byLeader[leader] = append(byLeader[leader], b)
		}
	}
	var requests [][]*batch
	for _, batches := range byLeader {
		requests = append(requests, splitBySize(batches, s.maxBytes)...)
	}
	inParallel(requests, func(batches []*batch) { s.sendRequest(ctx, batches) })
}

// splitBySize divides batches into requests of at most maxBytes. A larger batch goes alone.
func splitBySize(batches []*batch, maxBytes int) (requests [][]*batch) {
	room := 0
	for _, b := range batches {
		size := len(b.encoded) + len(b.topic) + batchOverhead
		if size > room {
			requests = append(requests, nil)
			room = maxBytes - requestOverhead
		}
		last := len(requests) - 1
		requests[last] = append(requests[last], b)
		room -= size
	}
	return requests
}

// sendRequest sends batches that have the same leader.
func (s *kafkaSink) sendRequest(ctx context.Context, batches []*batch) {
	leader := batches[0].leader()
	request := kmsg.NewPtrProduceRequest()
	request.Acks = s.options.acks
	request.TimeoutMillis = int32(s.options.timeout.Milliseconds())
	positions := make(map[string]int)
	for _, b := range batches {
		if _, listed := positions[b.topic]; !listed {
			positions[b.topic] = len(request.Topics)
			request.Topics = append(request.Topics, kmsg.ProduceRequestTopic{Topic: b.topic, TopicID: b.topicInfo.id})
		}
		topic := &request.Topics[positions[b.topic]]
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: b.number, Records: b.encoded})
	}

	var versioned kmsg.Request = request
	if batches[0].topicInfo.id == [16]byte{} && request.Acks != 0 { // see [withoutTopicIDs]
		versioned = produceByName{request}
	}

	began := time.Now()
	ctx, stop := s.whileLeading(ctx, batches)
	response, err := s.client.Broker(int(leader.id)).Request(ctx, versioned)
	stop()
	if err != nil && time.Since(began) >= slowRequest {
		s.markHung(leader)
	}
	for _, b := range batches {
		switch {
		case err != nil:
			b.err = &brokerError{broker: leader, err: err}
		case request.Acks == 0:
			b.err = nil
		default:
			b.err = b.readResult(response.(*kmsg.ProduceResponse))
		}
		s.pool.updatePins(b)
		if b.err == nil {
			s.Confirmed()
		}
	}
}

// produceByName is a request for a broker that reports no topic ids.
type produceByName struct{ *kmsg.ProduceRequest }

func (produceByName) MaxVersion() int16 { return 12 }

// withoutTopicIDs replaces a client by one that always produces by name. That is for acks=0, where
// the client would wait for a response to a [produceByName].
func withoutTopicIDs(client *kgo.Client) (*kgo.Client, error) {
	versions := new(kversion.Versions)
	cmp.Or(client.OptValue(kgo.MaxVersions).(*kversion.Versions), kversion.Tip()).EachMaxKeyVersion(versions.SetMaxKeyVersion)
	newest, _ := versions.LookupMaxKeyVersion(kmsg.Produce.Int16())
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), min(newest, produceByName{}.MaxVersion()))
	client.Close()
	return kgo.NewClient(append(client.Opts(), kgo.MaxVersions(versions))...)
}

func (b *batch) readResult(response *kmsg.ProduceResponse) error {
	for _, t := range response.Topics {
		// From version 13 on, a response has the topic's id instead of its name.
		if t.Topic != b.topic && (t.Topic != "" || t.TopicID != b.topicInfo.id) {
			continue
		}
		for _, p := range t.Partitions {
			if p.Partition == b.number {
				b.offset = p.BaseOffset
				b.logStart = p.LogStartOffset
				return errorOf(p)
			}
		}
	}
	return errors.New("the broker's response lacks the partition")
}

// errorOf returns a partition's error, with the broker's own text if there is one.
func errorOf(p kmsg.ProduceResponseTopicPartition) error {
	err := kerr.ErrorForCode(p.ErrorCode)
	texts := []*string{p.ErrorMessage}
	if len(p.ErrorRecords) > 0 {
		texts = append(texts, p.ErrorRecords[0].ErrorMessage)
	}
	for _, text := range texts {
		if err != nil && text != nil && !strings.Contains(err.Error(), *text) {
			err = fmt.Errorf("%w The broker says: %s", err, *text)
		}
	}
	return err
}
