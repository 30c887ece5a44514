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
		steps int64 // duration of the backlog, in multiples of stampInterval
		want  time.Duration
	}{{"named", 0, 0}, {"named", 3, 3 * stampInterval}, {"named", 1000, maxYield}, {"", 3, 0}} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStamper(Target{Group: c.group}, nil, nil, zerolog.Nop())
			var settler sync.WaitGroup
			defer settler.Wait()
			settler.Go(func() {
				for i := range c.steps {
					s.enqueue(3*i, 3*i+1, 3*i+2)
					time.Sleep(stampInterval)
				}
			})
			time.Sleep(stampInterval / 2)
			began := time.Now()
			s.yieldToBacklog(t.Context(), nil)
			if time.Since(began) != c.want {
				t.Errorf("%+v: yielded for %s", c, time.Since(began))
			}
		})
	}
}
