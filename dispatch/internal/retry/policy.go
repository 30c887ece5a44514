package retry

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v4"
)

// Policy is dispatch.RetryPolicy.
type Policy interface {
	Delay(attempt int) (d time.Duration, ok bool)
}

// Ladder implements dispatch.Ladder.
func Ladder(steps []time.Duration) Policy { return ladder{steps: steps, jitter: rand.Float64} }

type ladder struct {
	steps  []time.Duration
	jitter func() float64 // in [0, 1)
}

func (l ladder) Delay(attempt int) (time.Duration, bool) {
	if len(l.steps) == 0 {
		return 0, false
	}
	index := min(max(attempt, 1), len(l.steps)) - 1
	step := Clamp(l.steps[index])
	return step + time.Duration(float64(step)*0.1*l.jitter()), true
}

// maxBackOffSteps bounds the work of one Delay: the state of a BackOff is not kept between
// attempts, so attempt n costs n steps.
const maxBackOffSteps = 1000

// BackOff implements dispatch.BackOff.
type BackOff struct{ New func() backoff.BackOff }

// Delay implements [Policy].
func (p BackOff) Delay(attempt int) (d time.Duration, ok bool) {
	b := p.New()
	b.Reset() // one made as a struct literal has no first interval yet
	for range min(max(attempt, 1), maxBackOffSteps) {
		d = b.NextBackOff()
		if d < 0 {
			return 0, false
		}
	}
	return d, true
}

// samePolicy reports whether a and b are equal. Other than ladders, policies that contain functions
// must be the same value: see sameHandler in package dispatch.
func samePolicy(a, b Policy) bool {
	if first, ok := a.(ladder); ok {
		second, ok := b.(ladder)
		return ok && slices.Equal(first.steps, second.steps)
	}
	return reflect.ValueOf(a) == reflect.ValueOf(b) || reflect.DeepEqual(a, b)
}
