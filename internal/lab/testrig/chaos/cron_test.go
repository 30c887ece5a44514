//go:build unix

package chaos

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outbox/outbox"
)

// drain delivers the backlog once, as `outbox run --once` does. It then waits for ctx, so that the
// run can stop this process like any other.
func drain(ctx context.Context, w *outbox.Worker) error {
	fmt.Println(saysReady)
	err := outbox.ErrBusy
	for errors.Is(err, outbox.ErrBusy) {
		_, err = w.Drain(ctx)
	}
	if err == nil {
		fmt.Println(saysDrained)
		<-ctx.Done()
	}
	return err
}

// cron replaces a group's replicas by jobs for a while. One job is killed, and two overlap.
func cron(name string) episode {
	return episode{fmt.Sprintf("serve group %q by Drain", name), func(r *run) {
		g := r.groups[name]
		r.stop(g.replicas...)
		g.replicas = nil
		once := g.program
		once.Once = true
		r.sleep(disturbanceTime)
		doomed := r.start(once)
		r.awaitCall(doomed)
		r.kill(doomed)
		for _, atOnce := range []int{2, 1} {
			r.sleep(disturbanceTime)
			began := r.now()
			var jobs []*process
			for range atOnce {
				jobs = append(jobs, r.start(once))
			}
			r.awaitDrained(jobs)
			r.locked(func() { r.judge(r.leftBehind(once, began)) })
			r.stop(jobs...)
		}
		r.deploy(g.program, 2)
	}}
}

// publishBesideDrain is how long the publishers continue while jobs drain.
const publishBesideDrain = 10 * time.Second

// awaitDrained waits until jobs have drained. A Drain ends only at an empty fetch, and on a busy
// machine the publishers can outrun it. So they pause after a while.
func (r *run) awaitDrained(jobs []*process) {
	r.locked(func() { r.publishUntil = r.now() + publishBesideDrain })
	defer r.locked(func() { r.publishUntil = Never })
	for _, job := range jobs {
		r.awaitClosed(job.name+" to drain", job.drained)
	}
}

// leftBehind returns the events from before a Drain that are neither delivered, nor held up by a
// failure in their aggregate. Drain need not wait for a receiver that throttles.
func (r *run) leftBehind(p program, began time.Duration) (left []Violation) {
	for i, name := range p.subscribers() {
		last := make(map[int]Answer) // by aggregate
		for _, c := range r.history.Subscribers[name].Calls {
			last[r.history.Events[c.Event].Aggregate] = c.Answer
		}
		for _, n := range r.history.Awaited(name, began) {
			if p.Subscriptions[i].PerSecond == 0 && last[r.history.Events[n].Aggregate] != Failed {
				left = append(left, Violation{"left by Drain", name, n, r.history.name(n) + " was committed before the call"})
			}
		}
	}
	return left
}
