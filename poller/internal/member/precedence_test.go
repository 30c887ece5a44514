package member

import (
	"testing"
	"time"
)

func TestPrecedence(t *testing.T) {
	t.Parallel()
	const (
		taken = true
		free  = false
	)
	type round struct {
		after time.Duration // the round before
		taken bool
	}
	owned := round{tryInterval, taken}
	for name, c := range map[string]struct {
		rounds []round
		wait   time.Duration // from the last round until the worker tries a lock that stays free
	}{
		"a former owner tries at once":        {nil, tryInterval},
		"a killed owner is replaced at once":  {[]round{owned, owned}, tryInterval},
		"after a stall the owner comes first": {[]round{owned, {time.Minute, free}}, comeback},
		"an owner may be about to let go":     {[]round{owned, {lateAfter, taken}}, tryInterval + comeback},
		"the owner is back":                   {[]round{owned, {time.Minute, free}, owned}, tryInterval},
		"a pooler that is always slow":        {[]round{owned, {lateAfter, free}, {lateAfter, free}, {lateAfter, free}}, comeback - 2*lateAfter},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var p precedence
			now := time.Unix(1, 0)
			for _, r := range c.rounds {
				now = now.Add(r.after)
				p.noteAnswer(now)
				p.noteLock(r.taken, now)
			}
			for waited := tryInterval; waited <= c.wait; waited += tryInterval {
				now = now.Add(tryInterval)
				p.noteAnswer(now)
				if got := p.mayTry(now); got != (waited == c.wait) {
					t.Fatalf("after %s: mayTry is %t, want a first try after %s", waited, got, c.wait)
				}
				p.noteLock(free, now)
			}
		})
	}
}
