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
		group  string
		steps  int64 // duration of the backlog, in multiples of stampInterval
		stalls bool  // the last page is full too, and no fetch follows
		want   time.Duration
	}{
		{"named", 0, false, 0},
		{"named", 3, false, 3 * stampInterval},
		{"named", 3, true, 5 * stampInterval},
		{"named", 1000, false, maxYield},
		{"", 3, false, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStamper(Target{Group: c.group}, nil, nil, zerolog.Nop())
			var settler sync.WaitGroup
			defer settler.Wait()
			settler.Go(func() {
				for range c.steps {
					s.Fetched(true)
					time.Sleep(stampInterval)
				}
				s.Fetched(c.stalls)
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
