// Package dbclock estimates the offset between the database's clock and this machine's. A worker
// uses the offset to convert timestamps, and to warn about clock skew.
package dbclock

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// Clock estimates how far the database's clock is ahead of this machine's. The database reads its
// clock at some point during a round trip, so a reading is accurate to half of that round trip.
//
// The zero value is ready to use, and a Clock is safe for concurrent use.
type Clock struct {
	offset atomic.Int64 // nanoseconds

	mu       sync.Mutex
	maxError time.Duration // the offset's error bound at readAt; 0 before the first reading
	readAt   time.Time     // when the current offset was measured
	warned   bool          // whether the last log line reported skew
}

const (
	// maxDrift is the assumed maximum drift between two clocks, as a fraction of elapsed time.
	maxDrift = 1e-4
	// skewTolerance is the offset at which the worker starts to warn. Receivers of signed requests
	// reject a skew of a few minutes.
	skewTolerance = 10 * time.Second
	// InitialReadings is the number of times that a worker calls [Clock.Sync] at start-up. The
	// first reading is inaccurate if it waits for a connection.
	InitialReadings = 2
)

// Sync reads the database's time and updates the offset. It logs when the clocks begin to differ,
// and when they agree again.
func (c *Clock) Sync(ctx context.Context, pool eventsdb.DBTX, log zerolog.Logger) error {
	began := time.Now()
	now, err := eventsdb.New(pgsession.Statements(pool)).ServerTime(ctx)
	if err != nil {
		return fmt.Errorf("ask for the database's time: %w", err)
	}
	c.record(began, now.Time, time.Now())

	c.mu.Lock()
	defer c.mu.Unlock()
	if differs := c.Warning() != ""; differs != c.warned {
		c.warned = differs
		if differs {
			log.Warn().Stringer("database_ahead_by", c.Offset()).Msg("clock_differs: receivers may refuse signed requests; synchronise this machine's clock")
		} else {
			log.Info().Msg("clock_agrees")
		}
	}
	return nil
}

// record updates the offset with one reading: the database's clock showed now at some moment
// between began and ended. A reading that is less accurate than the current offset is ignored,
// unless it proves that one of the clocks was adjusted.
func (c *Clock) record(began, now, ended time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	readingError := max(ended.Sub(began)/2, 1)
	offset := now.Sub(began) - readingError
	currentError := c.maxError + time.Duration(maxDrift*float64(ended.Sub(c.readAt)))
	wasAdjusted := (offset - c.Offset()).Abs() > readingError+currentError
	if c.maxError == 0 || readingError <= currentError || wasAdjusted {
		c.maxError = readingError
		c.readAt = ended
		c.offset.Store(int64(offset))
	}
}

// Offset returns how far the database's clock is ahead. It is negative if that clock is behind.
func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()) }

// Warning describes the clock skew, or returns "" if the skew is within tolerance.
func (c *Clock) Warning() string {
	switch ahead := c.Offset().Round(time.Second); {
	case ahead >= skewTolerance:
		return fmt.Sprintf("this machine's clock is %s behind the database's: receivers may refuse signed requests", ahead)
	case -ahead >= skewTolerance:
		return fmt.Sprintf("this machine's clock is %s ahead of the database's: receivers may refuse signed requests", -ahead)
	}
	return ""
}
