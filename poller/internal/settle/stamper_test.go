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
		steps int64 // of the backlog, one in each interval
		want  time.Duration
	}{{"named", 0, 0}, {"named", 3, 3 * stampEvery}, {"named", 1000, yieldAtMost}, {"", 3, 0}} {
		synctest.Test(t, func(t *testing.T) {
			s := NewStamper(Target{Group: c.group}, nil, zerolog.Nop())
			var settler sync.WaitGroup
			defer settler.Wait()
			settler.Go(func() {
				for i := range c.steps {
					s.visit(3*i, 3*i+1, 3*i+2)
					time.Sleep(stampEvery)
				}
			})
			time.Sleep(stampEvery / 2)
			began := time.Now()
			s.yield(t.Context(), nil)
			if time.Since(began) != c.want {
				t.Errorf("%+v: yielded for %s", c, time.Since(began))
			}
		})
	}
}
