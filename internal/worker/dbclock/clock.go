package dbclock

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// clock estimates how far the database's clock is ahead of this machine's. The database reads its
// clock between the question and the answer, so a short round trip gives an exact reading.
type Clock struct {
	offset atomic.Int64 // nanoseconds

	mu      sync.Mutex
	within  time.Duration // the offset is exact to this much; 0: there is no reading
	taken   time.Time
	differs bool // what was logged last
}

const (
	// clockDrift is how fast two clocks can drift apart, as a share of the time that passes.
	clockDrift = 1e-4
	// clockTolerance is the difference that the worker reports. Receivers of signed requests refuse
	// a difference of some minutes.
	clockTolerance = 10 * time.Second
	// InitialReadings is how many readings a worker takes at its start. The first ones are slow: they
	// wait for a connection and a plan.
	InitialReadings = 3
)

// read asks the database for the time. It logs when the clocks begin to differ, and when they agree
// again.
func (c *Clock) Sync(ctx context.Context, pool eventsdb.DBTX, log zerolog.Logger) error {
	began := time.Now()
	now, err := eventsdb.New(pgsession.Statements(pool)).ServerTime(ctx)
	if err != nil {
		return fmt.Errorf("ask for the database's time: %w", err)
	}
	c.take(began, now.Time, time.Now())
	c.mu.Lock()
	defer c.mu.Unlock()
	if differs := c.Warning() != ""; differs != c.differs {
		c.differs = differs
		if differs {
			log.Warn().Stringer("database_ahead_by", c.Offset()).Msg("clock_differs: receivers may refuse signed requests; synchronise this machine's clock")
		} else {
			log.Info().Msg("clock_agrees")
		}
	}
	return nil
}

// take updates the offset with one reading: the database's clock showed now at some moment between
// began and ended. A reading that is less exact than the known offset is ignored, unless it proves
// that somebody set a clock.
func (c *Clock) take(began, now, ended time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	within := max(ended.Sub(began)/2, 1)
	offset := now.Sub(began) - within
	known := c.within + time.Duration(clockDrift*float64(ended.Sub(c.taken)))
	if c.within == 0 || within <= known || (offset-c.Offset()).Abs() > within+known {
		c.within = within
		c.taken = ended
		c.offset.Store(int64(offset))
	}
}

func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()) }

// differences says what is wrong with the clocks, or "".
func (c *Clock) Warning() string {
	switch ahead := c.Offset().Round(time.Second); {
	case ahead >= clockTolerance:
		return fmt.Sprintf("this machine's clock is %s behind the database's: receivers may refuse signed requests", ahead)
	case -ahead >= clockTolerance:
		return fmt.Sprintf("this machine's clock is %s ahead of the database's: receivers may refuse signed requests", -ahead)
	}
	return ""
}
