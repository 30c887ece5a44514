package kafka

import (
	"errors"
	"net"

	"github.com/twmb/franz-go/pkg/kerr"
)

// class says what an error code concerns.
type class int

const (
	ofCluster     class = iota // all events wait
	ofTopic                    // the events of one topic or partition wait
	overQuota                  // the worker slows down
	outOfSequence              // the broker expects other numbers from the producer
	ofRecord                   // one record fails its batch, and its event uses an attempt
	tooLarge                   // the same, but the event is a dead letter at once
	ambiguous                  // either one record or the service is the cause
)

// classes has the codes that a produce request can get, in the order of Kafka's own table:
// https://kafka.apache.org/protocol#protocol_error_codes. The sink uses no transactions, so their
// codes are missing. Any other error concerns the cluster, and so never costs an event an attempt.
var classes = map[*kerr.Error]class{
	kerr.UnknownServerError:           ofCluster,
	kerr.CorruptMessage:               ambiguous, // a malformed record, or damage in transit
	kerr.UnknownTopicOrPartition:      ofTopic,
	kerr.LeaderNotAvailable:           ofTopic,
	kerr.NotLeaderForPartition:        ofTopic,
	kerr.RequestTimedOut:              ofTopic,
	kerr.BrokerNotAvailable:           ofCluster,
	kerr.ReplicaNotAvailable:          ofTopic,
	kerr.MessageTooLarge:              tooLarge,
	kerr.NetworkException:             ofCluster,
	kerr.InvalidTopicException:        ofRecord, // the name can come from the event
	kerr.RecordListTooLarge:           tooLarge,
	kerr.NotEnoughReplicas:            ofTopic,
	kerr.NotEnoughReplicasAfterAppend: ofTopic,
	kerr.InvalidRequiredAcks:          ofCluster,
	kerr.TopicAuthorizationFailed:     ofTopic,
	kerr.ClusterAuthorizationFailed:   ofCluster,
	kerr.InvalidTimestamp:             ofRecord,
	kerr.UnsupportedVersion:           ofCluster,
	kerr.InvalidRequest:               ofCluster,
	kerr.UnsupportedForMessageFormat:  ambiguous, // Azure Event Hubs lacks the codec
	kerr.PolicyViolation:              ambiguous, // Event Hubs throttles, or a gateway rejects a record
	kerr.OutOfOrderSequenceNumber:     outOfSequence,
	kerr.DuplicateSequenceNumber:      outOfSequence,
	kerr.InvalidProducerEpoch:         outOfSequence,
	kerr.InvalidProducerIDMapping:     outOfSequence,
	kerr.KafkaStorageError:            ofCluster,
	kerr.UnknownProducerID:            outOfSequence,
	kerr.FencedLeaderEpoch:            ofTopic,
	kerr.UnknownLeaderEpoch:           ofTopic,
	kerr.UnsupportedCompressionType:   ofCluster,
	kerr.InvalidRecord:                ofRecord,
	kerr.ThrottlingQuotaExceeded:      overQuota,
	kerr.ProducerFenced:               outOfSequence,
	kerr.UnknownTopicID:               ofTopic,
	kerr.InconsistentTopicID:          ofTopic,
}

func classOf(err error) class {
	code, _ := errors.AsType[*kerr.Error](err)
	return classes[code]
}

// mayBeOneRecord reports whether a batch could succeed without one of its records.
func (c class) mayBeOneRecord() bool { return c == ofRecord || c == tooLarge || c == ambiguous }

// mayArriveLate reports whether a broker could still store the batch that has failed with err. A
// proxy or a managed service can time out, or fail, while its own request is under way.
func mayArriveLate(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok && failed.Op == "dial" {
		return false
	}
	return classOf(err) == ofCluster || errors.Is(err, kerr.RequestTimedOut)
}
