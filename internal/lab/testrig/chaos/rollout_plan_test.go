//go:build unix

package chaos

import (
	"slices"
	"strings"
	"testing"
)

// newRollout plans a rollout of the next event type, with a quiet overlap and a clean takeover. The
// caller changes the program, and sets next and subscriber.
func (s *schedule) newRollout(old program) *rollout {
	d := &rollout{old: old, eventType: string(laterTypes[s.rolled])}
	d.takeover = d.stopOld()
	s.rolled++
	return d
}

// addType plans a rollout that subscribes a subscriber to a new type. If all subscribers take every
// type already, it adds a subscriber instead.
func (s *schedule) addType(p *program) *rollout {
	var candidates []int
	for i, subscription := range p.Subscriptions {
		if subscription.Types != "*" {
			candidates = append(candidates, i)
		}
	}
	if len(candidates) == 0 {
		return s.addSubscriber(p)
	}
	chosen := pick(s, candidates...)
	d := s.newRollout(*p)
	p.Subscriptions = slices.Clone(p.Subscriptions)
	p.Subscriptions[chosen].Types += d.eventType
	d.next = *p
	d.subscriber = p.subscribers()[chosen]
	return d
}

// addSubscriber plans a rollout with a new subscriber, which wants old types and a new one.
func (s *schedule) addSubscriber(p *program) *rollout {
	d := s.newRollout(*p)
	added := s.newSubscription()
	added.Types += d.eventType
	p.Subscriptions = append(slices.Clone(p.Subscriptions), added)
	d.next = *p
	d.subscriber = p.subscribers()[len(p.Subscriptions)-1]
	return d
}

// disturbed gives a rollout a disturbance in its overlap, and one at its takeover. The kinds of
// overlap rotate with the seed, so that a few seeds cover them all.
func (s *schedule) disturbed(d *rollout) episode {
	overlaps := []track{
		{s.disturbance(&d.old)},
		{d.withdrawCanary()},
		{pick(s, kill, cutOff, freeze)(d.old.Group)},
		{d.loseToOldRelease()},
		{d.cutOffStandbys(), pick(s, d.killStandby(), d.freezeStandbys())},
	}
	d.overlap = overlaps[(int(s.seed)+s.rolled)%len(overlaps)]

	behind := d.subscriber
	if d.addsSubscriber() {
		behind = d.old.subscribers()[0]
	}
	d.takeover = pick(s, d.stopOld(), d.killOld(), away(d.old, behind, d.stopOld()), paused(d.old, behind, d.stopOld()))
	d.openThroughout = s.dice.IntN(3) == 0
	return d.episode()
}

// crashDuringDeploy plans a rollout with a crash of the database in its overlap. Either release can
// win the ownership afterwards. A lone subscriber stays alone.
func (s *schedule) crashDuringDeploy(p *program) episode {
	plan := s.addType
	if len(p.Subscriptions) > 1 {
		plan = pick(s, s.addType, s.addSubscriber)
	}
	d := plan(p)
	d.overlap = track{crash}
	return d.episode()
}

// TestSeedsCoverRollouts keeps a change of the schedule from making a kind of rollout too rare for
// a run of 20 seeds.
func TestSeedsCoverRollouts(t *testing.T) {
	var schedules strings.Builder
	for seed := range uint64(20) {
		schedules.WriteString(newSchedule(seed+1, true, false).String())
	}
	var d rollout
	for _, want := range []string{
		"adds type D to all:", // a lone subscriber of the unnamed group
		"adds type D to ledger:",
		"adds type D to shop/",
		"adds type D to mail/",
		"adds subscriber new",
		"adds subscriber shop/",
		"adds subscriber mail/",
		"a transaction stays open",
		":\n      " + crash.text,
		d.killStandby().text,
		d.cutOffStandbys().text,
		d.freezeStandbys().text,
		d.withdrawCanary().text,
		d.loseToOldRelease().text,
		d.killOld().text,
	} {
		if !strings.Contains(schedules.String(), want) {
			t.Errorf("no schedule has %q", want)
		}
	}
}
