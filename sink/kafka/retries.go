package kafka

import (
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	// retryPeriod is how long the sink itself retries a partition that has begun to fail. After
	// that, each failure goes straight to the worker, so the other partitions do not wait.
	retryPeriod = 3 * time.Second
	// wholeTopic stands for the partitions of a topic that is being created.
	wholeTopic = -1
)

// producerIDs stands for the requests for a producer id in [failures].
var producerIDs = partition{}

// isTransient reports whether an error can pass within the retry period.
func isTransient(err error) bool {
	refusal, refused := errors.AsType[*kerr.Error](err)
	if !refused || classOf(err) == outOfSequence {
		return true
	}
	return refusal.Retriable && refusal != kerr.NotEnoughReplicas && refusal != kerr.LeaderNotAvailable
}

// failures holds the time of each partition's first failure since its last success.
type failures struct{ since sync.Map }

// add records a failure, and reports whether it is within the partition's retry period.
func (f *failures) add(p partition) bool {
	since, _ := f.since.LoadOrStore(p, time.Now())
	return time.Since(since.(time.Time)) < retryPeriod
}

func (f *failures) clear(p partition) {
	f.since.Delete(p)
	f.since.Delete(partition{p.topic, wholeTopic})
}
