//go:build unix

package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// schedule is the plan of a run: a sequence of acts, each made of concurrent tracks of episodes.
// The seed determines the plan, but not how the tracks interleave, so reproducing a failure can
// take several runs.
type schedule struct {
	seed     uint64
	old      bool       // whether the outbox starts with years of history
	types    string     // the event types that publishers draw from at first, with repetitions
	programs []*program // the programs after the episodes planned so far
	auditor  *program   // the group that has an audit, or nil
	opening  act        // played before the first event is published
	acts     []act

	dice   *rand.Rand
	added  int // the number of subscribers added so far
	rolled int // the number of rolling deploys planned so far
}

type (
	act   []track // played at the same time
	track []episode
)

var (
	archive = episode{"archive", (*run).archive}
	crash   = episode{"crash the database", (*run).crash}
)

// newSchedule plans a run. Each has restarts beside an open transaction, an archive while a
// subscriber is behind, a rolling deploy, a crash and a failover. A long run adds more deploys, a
// replica that stays frozen, a call that hangs, and jobs that deliver once.
func newSchedule(seed uint64, long, unnamedOnly bool) *schedule {
	s := &schedule{seed: seed, old: seed%5 < 2, types: firstTypes, dice: rand.New(rand.NewPCG(seed, 0))}
	all := subscription{Name: "all", Kind: plain, Types: "*", Takes: 5 * time.Millisecond, Flaky: true}
	hook := subscription{Name: "hook", Kind: webhook, Types: "A", PerSecond: 25, RetryAfter: s.dice.IntN(2) == 0}
	ledger := subscription{Name: "ledger", Kind: transactional, Types: "AC", Flaky: true}
	totals := subscription{Name: "totals", Kind: sharing, Types: "ABC", Flaky: true}
	shop := &program{Subscriptions: []subscription{all, {Name: "slow", Kind: plain, Types: "BC", Takes: 120 * time.Millisecond}, ledger, totals}}
	mail := &program{Group: "mail", Subscriptions: []subscription{{Name: "bulk", Kind: batch, Types: "ABC", Takes: 30 * time.Millisecond, Flaky: true}, hook, ledger, totals}}
	relay := &program{Group: "relay", Subscriptions: []subscription{{Name: "broker", Kind: plain, Types: "*"}}}
	search := &program{Group: "search", Subscriptions: []subscription{{Name: "index", Kind: batch, Types: "B"}}}
	switch {
	case seed%3 == 2: // The commonest program has one subscriber.
		all.Kind = pick(s, plain, batch, transactional, sharing)
		shop.Subscriptions = []subscription{all}
	case unnamedOnly:
		shop.Subscriptions = append(shop.Subscriptions, mail.Subscriptions[:2]...)
	case seed%3 == 0:
		shop.Group = "shop"
		if seed%2 == 1 {
			s.auditor = mail
		}
	}
	switch {
	case !long || seed%7 >= 2:
	case len(shop.Subscriptions) > 1:
		s.crowd(shop)
	case !unnamedOnly:
		s.crowd(mail)
	}
	replicated := []*program{shop, mail}
	if unnamedOnly {
		replicated = replicated[:1]
	}
	s.programs = slices.Clone(replicated)
	each := func(plan func(*program) track) (a act) {
		for _, p := range replicated {
			a = append(a, plan(p))
		}
		return a
	}
	last := replicated[len(replicated)-1]
	// One group gets the deploys. The first replica of the other one runs from beginning to end.
	changing := shop
	lasting := last
	if seed/3%2 == 1 {
		changing, lasting = lasting, changing
	}
	if len(changing.Subscriptions) == 1 && long && !unnamedOnly {
		// A lone subscriber can only gain a type if it names its types. The relay takes all types.
		changing.Subscriptions[0].Types = firstTypes
	}
	s.opening = each(func(p *program) track { return track{release(*p, 2)} })

	plans := []func() act{
		func() act {
			return act{{besideOpenTransaction(each(func(p *program) track { return track{restart(p.Group)} }))}}
		},
		func() act {
			a := act{{paused(*last, last.subscribers()[0], archive)}}
			if len(last.Subscriptions) > 1 && !unnamedOnly {
				a = append(a, track{throttle("mail/hook")})
			}
			return a
		},
		func() act {
			if long && seed%4 < 2 {
				return each(func(p *program) track {
					if p == changing {
						return track{s.crashDuringDeploy(p)}
					}
					return track{kill(p.Group), s.disturbance(p)}
				})
			}
			return append(each(func(p *program) track { return track{kill(p.Group), s.disturbance(p)} }),
				track{rest(time.Duration(s.dice.IntN(2000)) * time.Millisecond), crash})
		},
		func() act {
			busy := []string{shop.subscribers()[0], last.subscribers()[0]}[:len(replicated)]
			late := s.dice.IntN(2) == 0
			return act{{{fmt.Sprintf("fail over during calls of %s, which return late: %t", busy, late), func(r *run) { r.failover(busy, late) }}}}
		},
	}
	disturbances := func() act {
		return each(func(p *program) track { return track{s.disturbance(p), s.disturbance(p), s.disturbance(p)} })
	}
	switch {
	case !long && unnamedOnly:
		plans = append(plans, func() act { return act{{s.addType(shop).episode(), s.rollback(shop)}} })
	case !long:
		plans = append(plans, func() act { return act{{s.rollback(shop)}, {s.addType(mail).episode()}} })
	case unnamedOnly:
		plans = append(plans, disturbances, func() act { return act{append(s.deploys(shop), freezeOut(""))} })
	default:
		plans = append(plans, disturbances, func() act {
			return act{{freezeOut(lasting.Group)}, s.deploys(changing), {rest(10 * time.Second), joinLate(*search), replay("relay/broker")}}
		})
	}
	if long {
		plans = append(plans, func() act { return act{{besideOpenTransaction(act{{cron(changing.Group)}})}} })
	}
	for _, i := range s.dice.Perm(len(plans)) {
		s.acts = append(s.acts, plans[i]())
	}
	if long && !unnamedOnly {
		begin, end := hang("relay/broker")
		s.programs = append(s.programs, relay, search)
		s.opening = append(s.opening, track{release(*relay, 1)})
		s.acts = slices.Concat([]act{{{begin}}}, s.acts, []act{{{end}}})
	}
	return s
}

func pick[T any](s *schedule, from ...T) T { return from[s.dice.IntN(len(from))] }

// disturbance plans an episode that keeps a group's program and its first replica.
func (s *schedule) disturbance(p *program) episode {
	subscriber := pick(s, p.subscribers()...)
	again := replay(subscriber)
	e := pick(s, restart(p.Group), kill(p.Group), scale(p.Group), cutOff(p.Group), freeze(p.Group), again, again, archive)
	return pick(s, e, e, paused(*p, subscriber, e), away(*p, subscriber, e))
}

// deploys plans each kind of deploy once, with disturbances in between. The added type comes first,
// so that a lone subscriber is still alone then.
func (s *schedule) deploys(p *program) track {
	t := track{s.disturbed(s.addType(p)), s.disturbance(p)}
	add := func(p *program) episode { return s.disturbed(s.addSubscriber(p)) }
	plans := []func(*program) episode{add, s.narrow, s.rollback, s.stray, func(p *program) episode { return down(p.Group) }}
	for _, i := range s.dice.Perm(len(plans)) {
		t = append(t, plans[i](p), s.disturbance(p))
	}
	return t
}

func (s *schedule) newSubscription() subscription {
	s.added++
	return subscription{Name: fmt.Sprint("new", s.added), Kind: pick(s, plain, batch, transactional, sharing), Types: pick(s, "AB", "BC"), Flaky: true}
}

// narrow unsubscribes a lagging subscriber from one type. The first subscriber keeps all types.
func (s *schedule) narrow(p *program) episode {
	last := len(p.Subscriptions) - 1
	if last == 0 || len(p.Subscriptions[last].Types) == 1 {
		return release(*p, 2)
	}
	p.Subscriptions = slices.Clone(p.Subscriptions)
	p.Subscriptions[last].Types = p.Subscriptions[last].Types[1:]
	return pick(s, paused, away)(*p, p.subscribers()[last], release(*p, 2))
}

// rollback temporarily deploys a program with only the first subscriber. If that is already the
// only subscriber, it temporarily adds a second one instead.
func (s *schedule) rollback(p *program) episode {
	other := program{Group: p.Group, Subscriptions: p.Subscriptions[:1:1]}
	if len(p.Subscriptions) == 1 {
		other.Subscriptions = append(other.Subscriptions, s.newSubscription())
	}
	return detour(*p, other, pick(s, archive, restart(p.Group)))
}

// stray lets a program take over that has none of the group's subscribers.
func (s *schedule) stray(p *program) episode {
	debug := subscription{Name: "debug", Kind: plain, Types: "*"}
	for _, other := range p.Subscriptions {
		debug.Unrelated = append(debug.Unrelated, other.Name)
	}
	return detour(*p, program{Group: p.Group, Subscriptions: []subscription{debug}}, pick(s, archive, rest(disturbanceTime)))
}

func (s *schedule) String() string {
	text := fmt.Sprintf("an old outbox: %t\nopening%s", s.old, s.opening)
	for i, a := range s.acts {
		text += fmt.Sprintf("\nact %d%s", i+1, a)
	}
	return text
}

func (a act) String() (text string) {
	for _, t := range a {
		lead := "\n  - "
		for _, e := range t {
			text += lead + e.text
			lead = "\n    "
		}
	}
	return text
}

func (p program) String() string {
	var subscriptions []string
	for _, s := range p.Subscriptions {
		subscriptions = append(subscriptions, fmt.Sprintf("%s=%s(%s)", s.Name, s.Kind, s.Types))
	}
	return fmt.Sprintf("%q %s", p.Group, subscriptions)
}
