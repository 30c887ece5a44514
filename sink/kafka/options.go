package kafka

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// producerOptions applies the client's options for producing, which come from the address and from
// [SchemeWith], to the batches that the sink builds.
type producerOptions struct {
	compressor    kgo.Compressor // nil without compression
	acks          int16
	idempotent    bool
	timeout       time.Duration
	maxBatchBytes func(topic string) int32
	maxWriteBytes int
	onlyTopic     string
	hooks         []kgo.Hook

	onDataLoss      func(topic string, partition int32) // or nil
	stopsOnDataLoss bool
	stopped         atomic.Pointer[error]

	partitioner kgo.Partitioner
	mu          sync.Mutex
	byTopic     map[string]kgo.TopicPartitioner
}

func producerOptionsOf(client *kgo.Client) *producerOptions {
	acks := map[kgo.Acks]int16{kgo.AllISRAcks(): -1, kgo.NoAck(): 0, kgo.LeaderAck(): 1}
	o := &producerOptions{
		acks:            acks[client.OptValue(kgo.RequiredAcks).(kgo.Acks)],
		onDataLoss:      client.OptValue(kgo.ProducerOnDataLossDetected).(func(string, int32)),
		stopsOnDataLoss: client.OptValue(kgo.StopProducerOnDataLossDetected).(bool),
		idempotent:      !client.OptValue(kgo.DisableIdempotentWrite).(bool),
		timeout:         client.OptValue(kgo.ProduceRequestTimeout).(time.Duration),
		maxBatchBytes:   client.OptValue(kgo.ProducerBatchMaxBytesFn).(func(string) int32),
		maxWriteBytes:   int(client.OptValue(kgo.BrokerMaxWriteBytes).(int32)),
		hooks:           client.OptValue(kgo.WithHooks).([]kgo.Hook),
		partitioner:     client.OptValue(kgo.RecordPartitioner).(kgo.Partitioner),
		byTopic:         make(map[string]kgo.TopicPartitioner),
	}
	o.compressor, _ = client.OptValue(kgo.WithCompressor).(kgo.Compressor)
	if client.OptValue(kgo.DefaultProduceTopicAlways).(bool) {
		o.onlyTopic = client.OptValue(kgo.DefaultProduceTopic).(string)
	}
	return o
}

// deliveryTimeout limits one delivery, including its retries.
func (o *producerOptions) deliveryTimeout() time.Duration {
	return minDeliveryTimeout + max(o.timeout-defaultRequestTimeout, 0)
}

func eachHook[H kgo.Hook](o *producerOptions, call func(H)) {
	for _, hook := range o.hooks {
		if h, ok := hook.(H); ok {
			call(h)
		}
	}
}

// begin completes a new record. Its timestamp is the time of sending, unless it has one.
func (o *producerOptions) begin(ctx context.Context, r *kgo.Record) {
	r.Context = ctx
	if r.Timestamp.IsZero() {
		r.Timestamp = time.Now()
	}
	if o.onlyTopic != "" {
		r.Topic = o.onlyTopic
	}
	eachHook(o, func(h kgo.HookProduceRecordBuffered) { h.OnProduceRecordBuffered(r) })
}

// assign sets the partition of a record.
func (o *producerOptions) assign(r *kgo.Record, t *topicInfo) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byTopic[r.Topic] == nil {
		o.byTopic[r.Topic] = o.partitioner.ForTopic(r.Topic)
	}
	count := len(t.leaders)
	switch p := o.byTopic[r.Topic].(type) {
	case kgo.TopicBackupPartitioner:
		r.Partition = int32(p.PartitionByBackup(r, count, &noBacklog{count}))
	default:
		r.Partition = int32(p.Partition(r, count))
	}
	if r.Partition < 0 || int(r.Partition) >= count {
		return fmt.Errorf("the partitioner has chosen partition %d of %d", r.Partition, count)
	}
	eachHook(o, func(h kgo.HookProduceRecordPartitioned) { h.OnProduceRecordPartitioned(r, t.leaders[r.Partition].id) })
	return nil
}

// written reports a confirmed batch.
func (o *producerOptions) written(b *batch) {
	for i, sent := range b.records {
		sent.record.Offset = b.offset + int64(i)
	}
	leader := kgo.BrokerMetadata{NodeID: b.leader().id, Host: b.leader().host, Port: b.leader().port}
	eachHook(o, func(h kgo.HookProduceBatchWritten) { h.OnProduceBatchWritten(leader, b.topic, b.number, b.metrics) })

	o.mu.Lock()
	defer o.mu.Unlock()
	if p, ok := o.byTopic[b.topic].(kgo.TopicPartitionerOnNewBatch); ok {
		p.OnNewBatch()
	}
}

// end reports the result of a record.
func (o *producerOptions) end(r *kgo.Record, err error) {
	eachHook(o, func(h kgo.HookProduceRecordUnbuffered) { h.OnProduceRecordUnbuffered(r, err) })
}

// noBacklog is a [kgo.TopicBackupIter] over partitions without buffered records.
type noBacklog struct{ left int }

func (n *noBacklog) Rem() int { return n.left }

func (n *noBacklog) Next() (int, int64) {
	n.left--
	return n.left, 0
}
