package settle

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

func TestStampsYieldToABacklog(t *testing.T) {
	for _, c := range []struct {
		group string
		steps int64 // duration of the backlog, in multiples of yieldInterval
		want  time.Duration
	}{{"named", 0, 0}, {"named", 3, 3 * yieldInterval}, {"named", 1000, maxYield}, {"", 3, 0}} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStamper(Target{Group: c.group}, nil, nil, zerolog.Nop())
			var settler sync.WaitGroup
			defer settler.Wait()
			settler.Go(func() {
				for range c.steps {
					s.Backlog()
					time.Sleep(yieldInterval)
				}
			})
			time.Sleep(yieldInterval / 2)
			began := time.Now()
			s.yieldToBacklog(t.Context(), nil)
			if time.Since(began) != c.want {
				t.Errorf("%+v: yielded for %s", c, time.Since(began))
			}
		})
	}
}
