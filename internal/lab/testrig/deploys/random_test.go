package deploys

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func TestHistories(t *testing.T) {
	tier.In(t, tier.Slow, tier.Histories)
	first := *firstSeed
	if first == 0 {
		first = 1 + rand.Uint64N(1e9)
	}
	t.Logf("the seeds begin at %d", first)

	s := newStage(t)
	began := time.Now()
	var hasShrunk atomic.Bool
	var surprises atomic.Uint64
	var played uint64
	for ; played < *histories && (*playFor == 0 || time.Since(began) < *playFor); played++ {
		seed := first + played
		s.run(t, fmt.Sprint(seed), func(t *testing.T) {
			h := withActions(generate(seed, *maxDeploys), seed, strings.Split(*without, ","))
			err := s.play(t, h, *shows)
			if errors.Is(err, errSurprise) {
				surprises.Add(1)
				return
			}
			if err == nil {
				return
			}
			t.Errorf("%v\n-seed %d -deploys %d -histories 1\n-story '%s'", err, seed, *maxDeploys, h)
			isFirst := hasShrunk.CompareAndSwap(false, true)
			if isFirst {
				s.reportShrunk(t, failure{h, err})
			}
		})
	}
	s.wait()

	answers := s.tally.answers.Load()
	unknown := s.tally.unknown.Load()
	t.Logf("%d histories, %d bookings, %d answers, of which %d unknown", played, s.tally.bookings.Load(), answers, unknown)
	t.Logf("%d deliveries were withdrawn", s.tally.withdrawn.Load())
	refusals := s.tally.refusals.Load()
	rollbacks := s.tally.rollbacks.Load()
	t.Logf("%d undeclared releases were refused, and %d rollbacks have started", refusals, rollbacks)
	if played >= 100 && min(refusals, rollbacks) == 0 {
		t.Errorf("%d histories had %d refusals and %d rollbacks, want some of each", played, refusals, rollbacks)
	}
	t.Logf("%d histories have ended early: %v", surprises.Load(), errSurprise)
	t.Logf("%d bookings have shared a transaction", sharedBookings.Load())
	if played >= 100 && sharedBookings.Load() == 0 {
		t.Errorf("no booking of %d histories has shared a transaction, want some: sharing would go untested", played)
	}
	if played >= 100 && surprises.Load() > played/20 {
		t.Errorf("%d of %d histories have ended early, want at most 5%%: their other steps go untested",
			surprises.Load(), played)
	}
	if answers >= 1000 && unknown > answers/20 { // A single history can be far above the average.
		t.Errorf("%d of %d answers of admin.Show are unknown, want at most 5%%: they tell operators nothing", unknown, answers)
	}
}
