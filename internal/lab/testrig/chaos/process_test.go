//go:build unix

package chaos

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/outbox/outbox/internal/lib/groups"
)

// process is one worker process. Its name is in the application_name of its sessions.
type process struct {
	name                           string
	command                        *exec.Cmd
	ready, working, drained, ended chan struct{}
	result                         error       // set before ended is closed
	exitExpected                   atomic.Bool // set once the run has stopped or killed the process

	// The run's mutex guards these.
	gone     bool // The process was killed, so its late requests are ignored.
	cutOff   bool // a fault in the history explains its next lost session
	lastCall time.Duration
}

// group is the running replicas of a program. One track of the schedule at a time changes it.
type group struct {
	program
	replicas []*process
}

// start starts a replica, and waits until it is ready, as an owner or as a standby.
func (r *run) start(of program) *process {
	r.db.up.RLock() // a worker does not start without its database
	defer r.db.up.RUnlock()
	p := &process{ready: make(chan struct{}), working: make(chan struct{}), drained: make(chan struct{}), ended: make(chan struct{})}
	// Beside many subscribers, an application_name has room for only seven bytes.
	number := r.started.Add(1)
	p.name = fmt.Sprintf("%.4s%d", cmp.Or(of.Group, "anon"), number)
	audits := r.schedule.auditor != nil && r.schedule.auditor.Group == of.Group
	encoded, err := json.Marshal(job{of, r.db.address(p.name), r.server.URL + "/" + p.name, audits, number%2 == 0})
	r.must(err)
	self, err := os.Executable()
	r.must(err)
	p.command = exec.CommandContext(r.ctx, self)
	p.command.Env = append(os.Environ(), jobVariable+"="+string(encoded), "GORACE=atexit_sleep_ms=0 halt_on_error=1")
	// The kernel terminates a frozen orphan only if it has its own process group.
	p.command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	_, err = p.command.StdinPipe()
	r.must(err)
	output, err := p.command.StdoutPipe()
	r.must(err)
	p.command.Stderr = p.command.Stdout
	r.locked(func() {
		r.processes[p.name] = p
		r.introduce(of)
	})
	r.note("start %s", p.name)
	r.must(p.command.Start())
	r.background.Go(func() { r.follow(p, output) })
	r.awaitClosed(p.name+" to start", p.ready)
	return p
}

// follow reads the log of a process until it ends.
func (r *run) follow(p *process, output io.Reader) {
	var line string
	for lines := bufio.NewScanner(output); lines.Scan(); {
		line = lines.Text()
		r.note("  %s: %s", p.name, line)
		switch {
		case line == saysReady:
			close(p.ready)
		case line == saysWorking:
			close(p.working)
		case line == saysDrained:
			close(p.drained)
		case strings.Contains(line, `"owner_lost`):
			r.locked(func() {
				if !p.cutOff { // a worker that was frozen or starved may give up its session
					r.history.Faults = append(r.history.Faults, Fault{Span{r.now() - sessionLossGrace, r.now()}, LostSession, p.name})
				}
				p.cutOff = false
			})
		}
	}
	if err := p.command.Wait(); err != nil {
		p.result = fmt.Errorf("%s: %w: %s", p.name, err, line)
	}
	close(p.ended)
	if !p.exitExpected.Load() {
		r.fail("%s has ended by itself (%v), want it to run until the schedule stops it", p.name, p.result)
	}
}

func (r *run) signal(p *process, s syscall.Signal) {
	r.note("signal to %s: %s", p.name, s)
	r.must(p.command.Process.Signal(s))
}

// stop shuts replicas down gracefully. Each must exit with status 0.
func (r *run) stop(replicas ...*process) {
	r.db.up.RLock() // without its database a worker cannot write its last outcomes
	defer r.db.up.RUnlock()
	for _, p := range replicas {
		p.exitExpected.Store(true)
		r.signal(p, syscall.SIGTERM)
	}
	for _, p := range replicas {
		r.awaitClosed(p.name+" to stop", p.ended)
		r.must(p.result)
	}
}

func (r *run) kill(p *process) {
	defer r.fault(Kill, p.name)()
	p.exitExpected.Store(true)
	r.locked(func() {
		r.signal(p, syscall.SIGKILL)
		p.gone = true
		for _, s := range r.history.Subscribers {
			for i, c := range s.Calls {
				if c.Worker == p.name && c.To == Never {
					s.Calls[i].To = r.now()
				}
			}
		}
	})
	r.awaitClosed(p.name+" to die", p.ended)
}

// endSessions terminates all database sessions of a process. The database must be up.
func (r *run) endSessions(p *process) {
	pids := column[int](r, r.db.pool, "SELECT pid FROM pg_stat_activity WHERE application_name ~ $1", p.name+`\M`)
	r.exec("SELECT pg_terminate_backend(unnest($1::int[]))", pids)
	r.await("sessions to end", func() bool {
		return len(column[int](r, r.db.pool, "SELECT pid FROM pg_stat_activity WHERE pid = ANY ($1)", pids)) == 0
	})
}

// fault records the start of a fault, and returns a function that records its end. An empty worker
// means all workers.
func (r *run) fault(kind FaultKind, worker string) (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range r.processes {
		p.cutOff = p.cutOff || worker == "" || worker == p.name
	}
	i := len(r.history.Faults)
	r.history.Faults = append(r.history.Faults, Fault{Span{r.now(), Never}, kind, worker})
	return func() { r.locked(func() { r.history.Faults[i].To = r.now() }) }
}

// introduce gives a program's new subscribers a receiver and a history. Nothing is due yet for a
// new subscriber or a new type.
func (r *run) introduce(p program) {
	for _, s := range p.Subscriptions {
		name := groups.Stored(p.Group, s.Name)
		if r.receivers[name] == nil {
			r.receivers[name] = &receiver{subscription: s, hold: make(map[int]chan struct{}), failures: make(map[int]int)}
			r.history.Subscribers[name] = &Subscriber{
				Wants:         make(map[string]Span),
				Added:         make(map[string]Span),
				Transactional: s.Kind.writes(),
				Sharing:       s.Kind == sharing,
			}
		}
		wants := r.history.Subscribers[name].Wants
		for _, t := range s.eventTypes() {
			_, known := wants[t]
			if !known {
				wants[t] = Span{Never, Never}
			}
		}
	}
}

// endDroppedTypes ends the subscriptions to the types that a program has dropped.
func (r *run) endDroppedTypes(p program) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range p.Subscriptions {
		subscriber := r.history.Subscribers[groups.Stored(p.Group, s.Name)]
		if subscriber == nil {
			continue
		}
		for t, span := range subscriber.Wants {
			if !slices.Contains(s.eventTypes(), t) {
				subscriber.Wants[t] = Span{span.From, min(span.To, r.now())}
			}
		}
	}
}

// eventTypes returns the types of a subscription, with "*" spelled out.
func (s subscription) eventTypes() []string {
	if s.Types == "*" {
		return strings.Split(firstTypes+laterTypes+crowdTypes, "")
	}
	return strings.Split(s.Types, "")
}

// expect requires the subscribers of p to receive the events committed since from.
func (r *run) expect(p program, from time.Duration) {
	r.locked(func() {
		for _, name := range p.subscribers() {
			wants := r.history.Subscribers[name].Wants
			for t, span := range wants {
				wants[t] = Span{min(span.From, from), span.To}
			}
		}
	})
}

// deploy replaces a group's replicas. The new ones stand by until the old ones have stopped.
func (r *run) deploy(p program, replicas int) {
	r.endDroppedTypes(p)
	g := r.groups[p.Group]
	old := g.replicas
	g.program = p
	g.replicas = nil
	for range replicas {
		g.replicas = append(g.replicas, r.start(p))
	}
	r.stop(old...)
	for _, replica := range g.replicas {
		r.awaitClosed(replica.name+" to take partitions", replica.working)
	}
}

// subscribers returns the names of the program's subscribers as the database stores them.
func (p program) subscribers() (names []string) {
	for _, s := range p.Subscriptions {
		names = append(names, groups.Stored(p.Group, s.Name))
	}
	return names
}
