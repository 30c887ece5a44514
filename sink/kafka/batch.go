package kafka

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// These are offsets in a record batch: https://kafka.apache.org/documentation/#recordbatch
const (
	lengthEnd = 12
	crcStart  = 17
	crcEnd    = 21
	headerEnd = 61
)

type partition struct {
	topic  string
	number int32
}

// batch is a record batch for one partition, with the result of its last attempt.
type batch struct {
	partition
	producer  *producer
	topicInfo *topicInfo
	records   []*outgoing
	size      int
	encoded   []byte
	sequence  *sequence // nil without a producer id
	metrics   kgo.ProduceBatchMetrics

	err      error
	offset   int64
	logStart int64 // the partition's first offset
}

func topicsOf(batches []*batch) (names []string) {
	for _, b := range batches {
		names = append(names, b.topic)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (b *batch) log() partitionLog { return partitionLog{b.partition, b.topicInfo.id} }

func (b *batch) leader() node { return b.topicInfo.leaders[b.number] }

func (b *batch) hasNewLeaderIn(t *topicInfo) bool {
	return t.hasPartitionsOf(b.topicInfo) && t.leaders[b.number] != b.leader()
}

// hasRoomFor is true for any first record, since an oversized one may fit after compression.
func (b *batch) hasRoomFor(o *outgoing) bool {
	if len(b.records) == 0 {
		return true
	}
	return len(b.records) != b.records[0].maxBatch && b.size+o.size <= b.topicInfo.maxBytes
}

func (b *batch) add(o *outgoing) {
	b.records = append(b.records, o)
	b.size += o.size
	o.planned = true
}

// encode gives the batch its wire format, with the producer's next sequence numbers.
func (b *batch) encode(compressor kgo.Compressor) {
	first := b.records[0].record.Timestamp.UnixMilli()
	header := kmsg.RecordBatch{
		PartitionLeaderEpoch: -1,
		Magic:                2,
		NumRecords:           int32(len(b.records)),
		LastOffsetDelta:      int32(len(b.records) - 1),
		FirstTimestamp:       first,
		MaxTimestamp:         first,
	}
	b.producer.stamp(&header, b)

	encoded := make([]byte, headerEnd, headerEnd+b.size)
	scratch := make([]byte, 0, b.records[0].size)
	for i, o := range b.records {
		timestamp := o.record.Timestamp.UnixMilli()
		header.MaxTimestamp = max(header.MaxTimestamp, timestamp)
		scratch = appendRecord(scratch[:0], o.record, timestamp-first, int32(i))
		encoded = kbin.AppendVarintBytes(encoded, scratch)
	}
	b.metrics = kgo.ProduceBatchMetrics{NumRecords: len(b.records), UncompressedBytes: len(encoded) - headerEnd}
	if compressor != nil {
		compressed, codec := compressor.Compress(new(bytes.Buffer), encoded[headerEnd:], b.topicInfo.compressFlags...)
		if codec > kgo.CodecNone && len(compressed) < b.metrics.UncompressedBytes {
			encoded = append(encoded[:headerEnd], compressed...)
			header.Attributes = int16(codec)
			b.metrics.CompressionType = uint8(codec)
		}
	}
	b.metrics.CompressedBytes = len(encoded) - headerEnd

	header.Length = int32(len(encoded) - lengthEnd)
	header.AppendTo(encoded[:0]) // fills the room before the records
	checksum := crc32.Checksum(encoded[crcEnd:], crc32.MakeTable(crc32.Castagnoli))
	binary.BigEndian.PutUint32(encoded[crcStart:], checksum)
	b.encoded = encoded
}

// appendRecord appends a record without its length, which [kmsg.Record] would need in advance.
func appendRecord(to []byte, r *kgo.Record, timestampDelta int64, offsetDelta int32) []byte {
	to = kbin.AppendInt8(to, 0) // attributes
	to = kbin.AppendVarlong(to, timestampDelta)
	to = kbin.AppendVarint(to, offsetDelta)
	to = kbin.AppendVarintBytes(to, r.Key)
	to = kbin.AppendVarintBytes(to, r.Value)
	to = kbin.AppendVarint(to, int32(len(r.Headers)))
	for _, h := range r.Headers {
		to = kbin.AppendVarintString(to, h.Key)
		to = kbin.AppendVarintBytes(to, h.Value)
	}
	return to
}
