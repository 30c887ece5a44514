package kafka

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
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
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deliveryTimeout)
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

// send sends each batch to its partition's leader, and sets its result.
func (s *Sink) send(ctx context.Context, batches []*batch) {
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
	var group sync.WaitGroup
	for leader, batches := range byLeader {
		if len(byLeader) == 1 { // saves the latency of a goroutine
			s.sendTo(ctx, leader, batches)
			return
		}
		group.Go(func() { s.sendTo(ctx, leader, batches) })
	}
	group.Wait()
}

func (s *Sink) sendTo(ctx context.Context, leader node, batches []*batch) {
	request := kmsg.NewPtrProduceRequest()
	request.Acks = -1 // all in-sync replicas; the client overwrites it with its own option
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
	if batches[0].topicInfo.id == [16]byte{} {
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
			b.offset, b.err = resultOf(b, response.(*kmsg.ProduceResponse))
		}
		if b.err == nil {
			s.watch.Confirmed()
		}
	}
}

// produceByName is a request for a broker that reports no topic ids.
type produceByName struct{ *kmsg.ProduceRequest }

func (produceByName) MaxVersion() int16 { return 12 }

func resultOf(b *batch, response *kmsg.ProduceResponse) (offset int64, _ error) {
	for _, t := range response.Topics {
		// From version 13 on, a response has the topic's id instead of its name.
		if t.Topic != b.topic && (t.Topic != "" || t.TopicID != b.topicInfo.id) {
			continue
		}
		for _, p := range t.Partitions {
			if p.Partition == b.number {
				return p.BaseOffset, kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	return 0, errors.New("the broker's response lacks the partition")
}
