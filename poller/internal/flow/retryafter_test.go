package flow

import (
	"fmt"
	"testing"
	"time"

	"github.com/outbox/outbox/dispatch"
)

// Until a refused event is retried, a large tenant that is down looks like a receiver that sheds
// load. A rule for 503 with Retry-After has to suit both. With -v, these tests print tables.

// retryAfter returns f with a Retry-After of d, which its name shows.
func retryAfter(f failure, d time.Duration) failure {
	paused := f.withPause(d)
	paused.name = fmt.Sprintf("%s+%s", f.name, d)
	return paused
}

var delaying503s = []failure{
	retryAfter(status503, time.Second),
	retryAfter(status503, 10*time.Second),
	retryAfter(status503, 30*time.Second),
}

func TestRetryAfterOfAnOverloadedReceiver(t *testing.T) {
	t.Parallel()
	for seed := range *seeds {
		for _, workload := range []string{"steady", "backlog"} {
			fullSpeed := newExperiment(t, nil, workload, seed).speedAfterRecovery()
			for _, f := range delaying503s {
				for _, overload := range []fault{
					{overLimit, f, 5},
					{overLimit, f, 50},
					{overWindow, f, 5},
					{overWorked, f, 5},
					{overWorked, f, 50},
					{inOutage, f, 0},
				} {
					checkProperties(t, receiver{overload}, workload, seed, fullSpeed)
				}
			}
		}
	}
}

// The other tenants keep their speed if the tenant's events are postponed instead of refused, or if
// it has at most half of the events and its retries find free slots. The refusals are not bounded,
// because each of the tenant's aggregates is retried for as long as the tenant is down.
func TestRetryAfterOfOneTenant(t *testing.T) {
	t.Parallel()
	postponed := failing("500", dispatch.Outcome{Kind: dispatch.Retry, Free: true, Delay: 30 * time.Second})
	for seed := range *seeds {
		for _, workload := range []string{"steady", "backlog"} {
			healthy := newExperiment(t, nil, workload, seed)
			events := healthy.delivered
			fullSpeed := healthy.speedAfterRecovery()
			for _, f := range append([]failure{postponed}, delaying503s...) {
				for _, share := range []int{50, 80, 90} {
					r := receiver{{ofTenant, f, share}}
					name := fmt.Sprintf("seed %d, %s, %v", seed, workload, r)
					x := newExperiment(t, r, workload, seed)
					delivered := x.delivered
					t.Logf("%-40s %6d delivered, %6d calls", name, delivered, x.requests)

					others := events * (100 - share) / 100
					keepsSpeed := f == postponed || (share <= 50 && workload == "steady")
					if keepsSpeed && delivered < others*7/10 {
						t.Errorf("%s: got %d events of other tenants, want about %d", name, delivered, others)
					}
					if x.counted > 0 {
						t.Errorf("%s: got %d used attempts, want none", name, x.counted)
					}
					speed := x.speedAfterRecovery()
					if speed < fullSpeed*8/10 {
						t.Errorf("%s: got %d events a second after the recovery, want %d", name, speed, fullSpeed)
					}
				}
			}
		}
	}
}
