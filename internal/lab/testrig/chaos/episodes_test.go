//go:build unix

package chaos

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/outbox/outbox/internal/operate/actions"
)

// episode is one disturbance. It leaves its group running, and its receivers answering.
type episode struct {
	text string
	play func(*run)
}

// disturbanceTime is how long a disturbance lasts, so that events pile up.
const disturbanceTime = 1200 * time.Millisecond

func rest(d time.Duration) episode {
	return episode{fmt.Sprint("rest ", d), func(r *run) { r.sleep(d) }}
}

// onReplica disturbs the last replica of a group while it delivers. The first replica is spared, so
// that the run also covers a long-lived process.
func onReplica(verb, name string, disturb func(r *run, g *group, last *process)) episode {
	return episode{fmt.Sprintf("%s a replica of %q", verb, name), func(r *run) {
		g := r.groups[name]
		last := g.replicas[len(g.replicas)-1]
		r.awaitClosed(last.name+" to take partitions", last.working)
		r.awaitCall(last)
		disturb(r, g, last)
	}}
}

func (r *run) replaceLast(g *group) {
	r.sleep(r.upTo(disturbanceTime))
	g.replicas[len(g.replicas)-1] = r.start(g.program)
}

func restart(name string) episode {
	return onReplica("restart", name, func(r *run, g *group, last *process) {
		r.stop(last)
		r.replaceLast(g)
	})
}

func kill(name string) episode {
	return onReplica("kill", name, func(r *run, g *group, last *process) {
		r.kill(last)
		r.replaceLast(g)
	})
}

func scale(name string) episode {
	return onReplica("add and remove", name, func(r *run, g *group, _ *process) {
		extra := r.start(g.program)
		r.awaitClosed(extra.name+" to take partitions", extra.working)
		r.awaitCall(extra)
		r.stop(extra)
	})
}

func cutOff(name string) episode {
	return onReplica("end the sessions of", name, func(r *run, _ *group, last *process) {
		r.whileUp(func() {
			defer r.fault(LostSession, last.name)()
			r.endSessions(last)
		})
	})
}

func freeze(name string) episode {
	return onReplica("briefly freeze", name, func(r *run, _ *group, last *process) {
		r.signal(last, syscall.SIGSTOP)
		r.sleep(disturbanceTime)
		r.signal(last, syscall.SIGCONT)
	})
}

// freezeOut freezes a replica until the other one has taken its partitions. A TypedTx subscriber
// need not catch up meanwhile: the frozen handlers' transactions are still open.
func freezeOut(name string) episode {
	return onReplica("freeze, until it is replaced,", name, func(r *run, g *group, last *process) {
		// A call proves that the replica holds partitions.
		r.await("a call of "+last.name, func() bool { return r.awaitCall(last) })
		end := r.fault(LostSession, last.name)
		r.signal(last, syscall.SIGSTOP)
		r.must(r.begin(r.db.pool).add(ofFreeze, 20).end(Committed))
		for i, subscriber := range g.subscribers() {
			if !g.Subscriptions[i].Kind.writes() {
				r.catchUp(subscriber)
			}
		}
		r.signal(last, syscall.SIGCONT)
		end()
	})
}

// down stops a whole group, and archives meanwhile.
func down(name string) episode {
	return episode{fmt.Sprintf("stop group %q, archive, start it", name), func(r *run) {
		g := r.groups[name]
		r.stop(g.replicas...)
		g.replicas = nil
		r.sleep(disturbanceTime)
		r.noteStuck(g.subscribers()[0])
		r.archive()
		r.deploy(g.program, 2)
	}}
}

// others returns the program's subscribers except the given one.
func (p program) others(subscriber string) []string {
	return slices.DeleteFunc(p.subscribers(), func(name string) bool { return name == subscriber })
}

// paused plays an episode while a subscriber is paused. The program's other subscribers must keep
// receiving events.
func paused(p program, subscriber string, meanwhile episode) episode {
	return episode{fmt.Sprintf("pause %s, %s, resume", subscriber, meanwhile.text), func(r *run) {
		r.whileUp(func() {
			_, err := actions.Pause(r.ctx, r.db.pool, subscriber, actions.Order{})
			r.must(err)
		})
		r.sleep(disturbanceTime)
		r.catchUp(p.others(subscriber)...)
		r.noteStuck(subscriber)
		meanwhile.play(r)
		r.whileUp(func() { r.must(actions.Resume(r.ctx, r.db.pool, subscriber, actions.Order{})) })
	}}
}

// away plays an episode while a subscriber's receiver is unavailable. The program's other
// subscribers must keep receiving events.
func away(p program, subscriber string, meanwhile episode) episode {
	return episode{fmt.Sprintf("%s is away, %s, it is back", subscriber, meanwhile.text), func(r *run) {
		r.locked(func() { r.receivers[subscriber].away = true })
		r.sleep(disturbanceTime)
		r.catchUp(p.others(subscriber)...)
		meanwhile.play(r)
		r.locked(func() { r.receivers[subscriber].away = false })
	}}
}

func throttle(subscriber string) episode {
	return episode{subscriber + " takes 3 requests a second for a while", func(r *run) {
		limit := 3
		swap := func() { r.receivers[subscriber].PerSecond, limit = limit, r.receivers[subscriber].PerSecond }
		r.locked(swap)
		r.sleep(2 * disturbanceTime)
		r.locked(swap)
	}}
}

func replay(subscriber string) episode {
	return episode{"replay the last 4 s to " + subscriber, func(r *run) {
		r.db.deleting.Lock()
		defer r.db.deleting.Unlock()
		r.noteMarks()
		r.whileUp(func() {
			from := r.now()
			since := time.Now().Add(-4 * time.Second)
			r.despiteLocks(func() error {
				_, err := actions.Replay(r.ctx, r.db.pool, subscriber, actions.ReplayOptions{Since: since})
				return err
			})
			events := column[int](r, r.db.pool, selectEvents+"WHERE occurred_at >= $1", since)
			r.locked(func() {
				s := r.history.Subscribers[subscriber]
				s.Replays = append(s.Replays, Replay{Span{from, r.now()}, events})
			})
		})
	}}
}

func release(p program, replicas int) episode {
	return episode{fmt.Sprintf("deploy %d of %s", replicas, p), func(r *run) {
		defer r.changing(p.Group)()
		r.deploy(p, replicas)
		r.expect(p, r.now())
	}}
}

// detour temporarily replaces the program right by other. Afterwards it removes the subscribers
// that only other had.
func detour(right, other program, meanwhile episode) episode {
	only := func(a, b program) []string {
		return slices.DeleteFunc(a.subscribers(), func(name string) bool { return slices.Contains(b.subscribers(), name) })
	}
	return episode{fmt.Sprintf("deploy %s, %s, go back", other, meanwhile.text), func(r *run) {
		defer r.changing(right.Group)()
		missing := only(right, other)
		r.deploy(other, 1)
		r.sleep(disturbanceTime)
		r.noteStuck(missing...)
		meanwhile.play(r)
		r.deploy(right, 2)
		for _, name := range only(other, right) {
			r.whileUp(func() { r.despiteLocks(func() error { return actions.Forget(r.ctx, r.db.pool, name) }) })
		}
	}}
}

func (r *run) unprotect(subscribers []string, from time.Duration) {
	r.locked(func() {
		for _, name := range subscribers {
			s := r.history.Subscribers[name]
			s.Unprotected = append(s.Unprotected, Span{from, r.now()})
		}
	})
}

// joinLate starts a new group that requests all of the run's events still in the table.
func joinLate(p program) episode {
	return episode{fmt.Sprintf("deploy %s, since the beginning", p), func(r *run) {
		r.db.deleting.Lock()
		defer r.db.deleting.Unlock()
		p.Since = r.began
		defer r.changing(p.Group)()
		r.deploy(p, 1)
		r.unprotect(p.subscribers(), 0)
		r.expect(p, 0)
	}}
}

// besideOpenTransaction plays an act while a publisher's transaction stays open.
func besideOpenTransaction(a act) episode {
	return episode{"beside an open transaction:" + strings.ReplaceAll(a.String(), "\n", "\n    "), func(r *run) {
		open := r.begin(r.db.pool).add(ofOpen, 3)
		defer open.end(RolledBack)
		r.sleep(disturbanceTime)
		r.perform(a)
		r.catchUp(r.subscribers()...)
		r.must(open.add(ofOpen, 3).end(Committed))
	}}
}

// hang makes one call of a subscriber last longer than every timer of the engine.
func hang(subscriber string) (begin, end episode) {
	var release func()
	var until time.Duration
	begin = episode{"a call of " + subscriber + " hangs", func(r *run) {
		release = r.hold(subscriber, ofHung)
		r.must(r.begin(r.db.pool).add(ofHung, 3).end(Committed))
		r.awaitHeld(subscriber, ofHung)
		until = r.now() + 63*time.Second
	}}
	end = episode{"the call of " + subscriber + " returns, after more than a minute", func(r *run) {
		r.sleep(until - r.now())
		r.noteStuck(subscriber)
		release()
	}}
	return begin, end
}
