package partitionlock

import (
	"testing"
	"time"

	"github.com/outbox/outbox/poller/internal/session"
)

func TestPrecedence(t *testing.T) {
	t.Parallel()
	const (
		taken = true
		free  = false
	)
	// A round is one response from the pooler to a standby.
	type round struct {
		after time.Duration // time since the previous round
		taken bool          // another worker holds the lock
	}
	owned := round{tryInterval, taken}
	for name, c := range map[string]struct {
		rounds []round
		wait   time.Duration // from the last round until the worker tries a lock that stays free
	}{
		"a former owner tries at once":        {nil, tryInterval},
		"a killed owner is replaced at once":  {[]round{owned, owned}, tryInterval},
		"after a stall the owner comes first": {[]round{owned, {time.Minute, free}}, reclaimWindow},
		"an owner may be about to let go":     {[]round{owned, {stallThreshold, taken}}, tryInterval + reclaimWindow},
		"the owner is back":                   {[]round{owned, {time.Minute, free}, owned}, tryInterval},
		"each stall opens a new window":       {[]round{owned, {time.Minute, free}, owned, {time.Minute, free}}, reclaimWindow},
		"a short stall follows at once":       {[]round{owned, {time.Minute, free}, {session.StallLimit, free}}, reclaimWindow - session.StallLimit},
		"a longer stall follows at once":      {[]round{owned, {time.Minute, free}, {reclaimWindow - time.Second, free}}, reclaimWindow - session.StallLimit},
		"a long stall follows at once":        {[]round{owned, {time.Minute, free}, {time.Hour, free}}, reclaimWindow - session.StallLimit},
		"a pooler that always stalls":         {[]round{owned, {time.Hour, free}, {time.Hour, free}, {time.Hour, free}, {time.Hour, free}}, tryInterval},
		"a pooler that is always slow":        {[]round{owned, {stallThreshold, free}, {stallThreshold, free}, {stallThreshold, free}}, reclaimWindow - 2*stallThreshold},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var p precedence
			now := time.Unix(1, 0)
			for _, r := range c.rounds {
				now = now.Add(r.after)
				p.recordResponse(now)
				p.recordLock(r.taken, now)
			}
			for waited := tryInterval; waited <= c.wait; waited += tryInterval {
				now = now.Add(tryInterval)
				p.recordResponse(now)
				if got := p.mayTry(now); got != (waited == c.wait) {
					t.Fatalf("after %s: mayTry is %t, want a first try after %s", waited, got, c.wait)
				}
				p.recordLock(free, now)
			}
		})
	}
}
