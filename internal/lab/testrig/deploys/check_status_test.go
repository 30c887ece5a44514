package deploys

import (
	"fmt"
	"slices"

	"github.com/outbox/outbox/internal/operate/status"
)

// checkStatus checks that the overview names the model's subscribers, and whatever waits for them.
func (p *player) checkStatus() error {
	overview, err := status.Look(p.ctx, p.db.Pool)
	if err != nil {
		return refused(err)
	}
	i := slices.IndexFunc(overview.Groups, func(g status.Group) bool { return g.Name == p.config.Group })
	if i < 0 {
		return fmt.Errorf("%w: it lists %d groups, want %q among them", errStatus, len(overview.Groups), p.config.Group)
	}
	statuses := map[string]status.SubscriberStatus{}
	for _, status := range overview.Groups[i].Subscribers {
		statuses[status.Name] = status
	}
	waits := map[string]status.Awaited{}
	for _, awaited := range overview.Groups[i].Awaited {
		awaited.Events.N += waits[awaited.Subscriber].Events.N
		awaited.Types = append(awaited.Types, waits[awaited.Subscriber].Types...)
		waits[awaited.Subscriber] = awaited
	}

	for _, s := range p.model.all() {
		name := p.stored(s.name)
		err = p.model.compareStatus(s, statuses[name], waits[name])
		if err != nil {
			return fmt.Errorf("%w about %s: %w", errStatus, s.name, err)
		}
		delete(statuses, name)
		delete(waits, name)
	}
	if len(statuses)+len(waits) > 0 {
		return fmt.Errorf("%w: it also lists %v and the waits %v, want no former subscribers", errStatus, statuses, waits)
	}
	if overview.Verdict != status.Well && p.areOnlyDrops(overview.Problems) {
		return fmt.Errorf("%w: verdict = %q, want %q: a dropped type is no fault", errStatus, overview.Verdict, status.Well)
	}
	err = p.checkFailures(overview)
	if err != nil {
		return err
	}
	return p.checkAwaited(overview.Groups[i].Awaited, overview.Problems)
}

// checkAwaited checks that waiting events are a problem, unless a standby of another release runs.
func (p *player) checkAwaited(waits []status.Awaited, problems []status.Problem) error {
	if slices.ContainsFunc(p.in(alive), func(r *replica) bool { return !r.release.equal(p.model.release) }) {
		return nil
	}
	waits = slices.DeleteFunc(waits, func(a status.Awaited) bool { return a.Events.N == 0 })
	problems = slices.DeleteFunc(problems, func(pr status.Problem) bool { return pr.Kind != status.ProblemAwaited })
	reports := func(pr status.Problem, a status.Awaited) bool {
		return pr.Subscriber == a.Subscriber && pr.Events == a.Events.N
	}
	if !slices.EqualFunc(problems, waits, reports) {
		return fmt.Errorf("%w: the problems are %+v, want one for each of the waits %+v", errStatus, problems, waits)
	}
	return nil
}

// areOnlyDrops reports whether there are problems, and all of them name dropped types.
func (p *player) areOnlyDrops(problems []status.Problem) bool {
	for _, problem := range problems {
		hasDropped := func(s *subscriber) bool { return p.stored(s.name) == problem.Subscriber && !s.hadStandby }
		if problem.Kind != status.ProblemAwaited || !slices.ContainsFunc(p.model.all(), hasDropped) {
			return false
		}
	}
	return len(problems) > 0
}

func (m *model) compareStatus(s *subscriber, status status.SubscriberStatus, awaited status.Awaited) error {
	switch listed := status.Name != ""; {
	case listed != s.registered:
		return fmt.Errorf("listed = %t, want %t: exactly the registered subscribers are listed", listed, s.registered)
	case listed && status.Missing == s.running:
		return fmt.Errorf("missing = %t, want %t: a subscriber is missing unless the release runs it",
			status.Missing, !s.running)
	case s.paused != (status.PausedAt != nil):
		return fmt.Errorf("paused = %t, want %t, as the history has left it", !s.paused, s.paused)
	}

	var owed, possible []int64
	for _, e := range m.events {
		if m.mayLack(s, e) {
			possible = append(possible, e.id)
		}
		if s.debts[e].duty != must {
			continue
		}
		owed = append(owed, e.id)
		isNamed := s.types[e.eventType] || subscription{patterns: awaited.Types}.wants(e.eventType)
		mayBeQueued := (e.failed || !s.debts[e].backlog) && status.Lacks.N+status.Dead > 0
		if !isNamed && !mayBeQueued {
			return fmt.Errorf("%s waits, but the awaited types are %v", e, awaited.Types)
		}
	}
	counted := int(status.Lacks.N + status.Dead + awaited.Events.N)
	if counted < len(owed) || counted > len(possible) {
		return fmt.Errorf("it counts %d lacking, %d dead and %d awaited, but events %v are owed, and at most %v",
			status.Lacks.N, status.Dead, awaited.Events.N, owed, possible)
	}
	return nil
}
