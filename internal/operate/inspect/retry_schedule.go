package inspect

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// RetrySchedule is a subscriber's limit and delays. The zero value means that they are unknown.
type RetrySchedule dispatch.Schedule

// ReadRetrySchedules returns the schedules that workers have recorded, by subscriber.
func ReadRetrySchedules(ctx context.Context, q *eventsdb.Queries) (schedules map[string]RetrySchedule, err error) {
	rows, err := q.RetrySchedules(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the retry schedules: %w", err)
	}
	schedules = make(map[string]RetrySchedule)
	for _, row := range rows {
		var schedule RetrySchedule
		if err := json.Unmarshal(row.Schedule, &schedule); err != nil {
			return nil, err
		}
		for _, name := range row.Subscribers {
			schedules[name] = schedule
		}
	}
	return schedules, nil
}

// attemptsLeft returns how many more attempts a delivery gets, or 0 if it is not retrying or that
// is unknown. A scheduled retry takes place even if the limit has been lowered since.
func (s RetrySchedule) attemptsLeft(state states.State, retryCount int) int {
	if state != states.Retrying || s.Attempts == 0 {
		return 0
	}
	return max(s.Attempts-retryCount, 1)
}

// TimeLeft returns the time from a delivery's next attempt to its last one, assuming that the last
// known delay repeats. ok is false if that time is unknown, or more than a century.
func (s RetrySchedule) TimeLeft(retryCount int) (left time.Duration, ok bool) {
	const century = 100 * 365 * 24 * time.Hour
	var sum, last float64 // A Duration could overflow.
	for i, delay := range s.Delays {
		last = float64(delay)
		if i >= retryCount {
			sum += last
		}
	}
	repeats := s.Attempts - 1 - max(retryCount, len(s.Delays))
	sum += last * float64(max(repeats, 0))
	return time.Duration(sum), s.Attempts > 0 && sum < float64(century)
}
