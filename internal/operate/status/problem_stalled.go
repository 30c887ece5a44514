package status

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/pgvalue"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// stallProblems returns the problems that stop or delay delivery although no event has failed, such
// as a group that is down, a hung worker or a missing subscriber.
func (f *facts) stallProblems() (problems []Problem) {
	if f.Standby {
		return nil
	}
	for i := range f.Groups {
		g := &f.Groups[i]
		if g.isDown() && f.Grouped() {
			problems = append(problems, f.downProblem(g))
		}
		problems = append(problems, g.lockHolderProblems()...)
		problems = append(problems, f.faultProblems(g)...)
		problems = append(problems, f.stoppingProblems(g)...)
		problems = append(problems, g.workerProblems(f)...)
		problems = append(problems, f.receiverProblems(g)...)
		problems = append(problems, f.awaitedProblems(g)...)
	}

	for i := range f.Subscribers {
		switch s := &f.Subscribers[i]; {
		case s.ownPoller:
			problems = append(problems, f.ownPollerProblems(s)...)
		case s.Missing:
			problems = append(problems, f.missingProblem(s))
		case s.Started != nil:
			text := "Its worker has searched " + percent(*s.Started) + " of the table for its events. " +
				"Delivery begins after that."
			watch := Remedy{"To follow it", "outbox status --watch"}
			problems = append(problems, f.subscriberProblem(s, ProblemStarting, "is starting", text, watch))
		case s.late != nil && !s.late.Explained:
			problems = append(problems, f.lagProblem(s))
		}
	}

	age := f.Unstamped.LongestDue.Age(f.At)
	if age > slowAfter && !f.explainsUnstamped(problems) {
		problems = append(problems, Problem{
			Kind:   ProblemSlow,
			Events: f.Unstamped.Undelivered,
			Title:  f.Unstamped.Backlog().Of("event") + " not marked as published",
			Filter: inspect.Filter{State: states.Pending},
			Text: "No subscriber is waiting, but published_at is missing after " + words.Duration(age) + ". " +
				"No worker reports a cause: see their logs, and “Cannot mark” in " + manual.URL + "operations.md for the usual causes.",
		})
	}
	return problems
}

// explainsUnstamped reports whether a delay of published_at has a known cause, such as one of the
// problems in stalls.
func (f *facts) explainsUnstamped(stalls []Problem) bool {
	awaitsRun := slices.ContainsFunc(f.Groups, func(g Group) bool { return g.BetweenRuns && g.Stamps })
	nobodyStamps := len(f.Workers.Owners) == 0 || awaitsRun
	byDatabase := f.writesBlocked() || f.Protection.IsCopy()
	return nobodyStamps || byDatabase || slices.ContainsFunc(stalls, Problem.isFault)
}

// recordKnownCauses flags the late events whose delay is explained by the database, or
// by a fault that their worker reports. The operator then gets advice on the cause only, and not on
// its symptoms.
func (f *facts) recordKnownCauses() {
	byDatabase := f.databaseExplainsLag()
	for _, s := range f.Subscribers {
		if s.late != nil {
			s.late.Explained = byDatabase || s.workerExplainsLag() || f.waitsForStop(&s) || f.waitsForLockHolder(&s)
		}
	}
}

// databaseExplainsLag reports whether the state of the database explains every late event.
func (f *facts) databaseExplainsLag() bool {
	hidesAllRows := slices.ContainsFunc(f.RowSecurity, func(table eventsdb.RowSecurityRow) bool { return table.Closed })
	return f.Standby || f.Protection.IsCopy() || hidesAllRows || f.writesBlocked()
}

// workerExplainsLag reports whether a fault or a rate limit of its worker explains the late event
// of s. A rate limit does not explain a handler that never returns.
func (s *SubscriberStatus) workerExplainsLag() bool {
	worker := s.late.Worker
	if worker == nil {
		return false
	}
	throttled := worker.limitOf(s.Name).Rate > 0 && !s.late.Stuck
	return throttled || worker.isHalted()
}

// maxDescribedSubscribers is the number of subscribers up to which a description names them all.
const maxDescribedSubscribers = 4

// describe returns a worker's location and subscribers. Of many subscribers, it names only one that
// the other worker lacks. The text is meant to follow the word "worker".
func (g *Group) describe(w, other Session) string {
	subscribers := g.subscribersOf(w)
	others := g.subscribersOf(other)
	all := strings.Join(subscribers, ", ")
	names := all
	if len(subscribers) > maxDescribedSubscribers {
		names = words.Quantity(int64(len(subscribers)), "subscriber")
		own := slices.IndexFunc(subscribers, func(name string) bool { return !slices.Contains(others, name) })
		if own >= 0 {
			names += " including " + subscribers[own]
		}
	}
	if addresses := pgnames.Destination(w.Application); addresses != "" && addresses != all {
		names += " (" + addresses + ")" // Two workers may differ only in their sinks' addresses.
	}
	return w.location() + " with " + names
}

func terminateRemedy(when string, pid int32) Remedy {
	return Remedy{when, fmt.Sprintf("SELECT pg_terminate_backend(%d);", pid)}
}

// restartRemedies are the remedies for a hung handler. Terminating the session is not enough,
// because the worker reconnects while the handler call continues. SIGTERM may not be enough either,
// because a service that closes its pool waits for the connection of that call.
//
// The advice points to the log first. A server that rejects all writes, as with a full disk, also
// rejects the worker's fault report, so that the worker merely looks hung.
func restartRemedies(worker Session) []Remedy {
	const advice = "If its log says settle_failing, correct that cause. Otherwise restart that worker"
	if !worker.hasReport() {
		return []Remedy{terminateRemedy(advice+", or let another take over", worker.PID)}
	}
	const lingers = "A hung call can keep the process alive. If it outlasts its shutdown grace, "
	kill := `test "$(uname -n)" = ` + words.Shell(worker.report.Host) + " && kill"
	force := Remedy{lingers + "end it by force", fmt.Sprintf("%s -9 %d", kill, worker.report.ID)}
	if worker.report.ID == 1 { // It ignores a SIGKILL from inside its container.
		force = thenCheck(lingers + "restart its container")
	}
	return []Remedy{
		{advice + ". On its host, this asks the process to stop", fmt.Sprintf("%s %d", kill, worker.report.ID)},
		force,
	}
}

var crashNote = " If it keeps crashing, see " +
	"“The service crashes at each start” in " + manual.URL + "operations.md for what to do."

// downProblem reports a group that has no active worker. It deliberately suggests no command that
// starts one, because the wrong program would consume the group's events.
func (f *facts) downProblem(g *Group) Problem {
	p := Problem{
		Kind:  ProblemDown,
		Group: g.Name,
		Title: "Group " + g.Name + " is down",
		Text:  "It has no worker. " + g.retentionNote(),
		Remedies: []Remedy{
			thenCheck("Start its program again"),
			{"If it is permanently gone, drop its undelivered events", "outbox group forget " + cmp.Or(g.Name, "''")},
		},
	}
	if g.Name == "" {
		p.Title = "The unnamed group is down"
	}
	p.Text += f.nextRunNote(g)
	if len(g.StandingBy) == 0 && g.BlockedBy == nil {
		p.Text += crashNote
	}
	if len(g.StandingBy) > 0 {
		// The group's program is already running.
		p.Remedies = []Remedy{thenCheck("The worker " + g.StandingBy[0].location() + " runs, and takes over as soon as it can")}
	}
	if g.BlockedBy != nil {
		p.Text += " " + g.describeLockHolders()
		p.Remedies = []Remedy{g.lockHolderRemedy()}
	}

	p.setHolds(g.Lacks)
	if g.Lacks.N > 0 {
		furthest := slices.MaxFunc(g.Subscribers, func(a, b SubscriberStatus) int {
			return cmp.Compare(a.Lacks.N, b.Lacks.N)
		})
		p.Filter = inspect.Filter{State: states.Unpublished, Subscriber: furthest.Name}
	}
	return p
}

// nextRunNote returns a sentence, with a leading space, on the deadline that the group's last drain
// has declared. It returns "" if there is none, or if a worker is active.
func (f *facts) nextRunNote(g *Group) string {
	if g.lastRun.NextBy.IsZero() || len(g.Owners) > 0 {
		return ""
	}
	verb := "is"
	if g.lastRun.NextBy.Before(f.At) {
		verb = "was"
	}
	return fmt.Sprintf(" The next run of %s %s due by %s.", g.displayName(), verb, words.Clock(g.lastRun.NextBy, f.At))
}

// retentionNote explains what happens to the events that a group is not receiving.
func (g *Group) retentionNote() string {
	if g.gatesPublishedAt {
		return "Its events are kept. They get no published_at, and the archive cannot delete them."
	}
	return "Its events are kept, and the archive cannot delete them."
}

// workerProblems reports differently configured standbys, silent workers, and partitions without a
// worker.
func (g *Group) workerProblems(f *facts) (problems []Problem) {
	stopping := slices.ContainsFunc(g.Owners, Owner.isStopping)
	if len(g.Differing) > 0 && !stopping {
		problems = append(problems, Problem{
			Kind:  ProblemDiffering,
			Group: g.Name,
			Title: "Another program stands by in " + g.displayName(),
			Text: fmt.Sprintf("The worker %s delivers. "+
				"The worker %s stands by and gets no events, because the two are set up differently. "+
				"During a deploy, this ends when the old replicas stop, and it then gets the events of the types that it adds.",
				g.describe(g.Owners[0].Session, g.Differing[0]), g.describe(g.Differing[0], g.Owners[0].Session)),
			Remedies: []Remedy{
				thenCheck("Otherwise stop the worker that does not belong here, or give it a new group (--group, Config.Group)"),
			},
		})
	}

	for _, w := range g.Owners {
		if w.isFrozen() {
			problems = append(problems, Problem{
				Kind:  ProblemStuck,
				Group: g.Name,
				Title: "A worker of " + g.displayName() + " may hang",
				Text: fmt.Sprintf("The worker %s has been silent for %s. It has %d of %d partitions.",
					w.location(), words.Duration(w.Silent), w.Partitions, pgnames.Partitions),
				Remedies: []Remedy{terminateRemedy("Restart that worker, or let another take over", w.PID)},
			})
		}
	}

	// A worker hands over a partition only after recording all its deliveries. While writes fail,
	// unserved partitions are therefore only a symptom.
	writesFail := f.writesBlocked() || slices.ContainsFunc(g.Owners, Owner.isHalted)
	hasKnownCause := writesFail || stopping || len(g.lockHolders) > 0
	if g.hasUnservedPartitions() && !hasKnownCause {
		unserved := words.Quantity(int64(pgnames.Partitions-g.Partitions()), "partition")
		least := slices.MinFunc(g.Owners, func(a, b Owner) int { return a.Partitions - b.Partitions })
		problems = append(problems, Problem{
			Kind:  ProblemStuck,
			Group: g.Name,
			Title: "No replica serves " + unserved + " of " + g.displayName(),
			Text: fmt.Sprintf("Their events wait. The worker %s has only %d of %d.",
				least.location(), least.Partitions, pgnames.Partitions),
			Remedies: []Remedy{terminateRemedy("If this lasts, restart that worker, or end its session", least.PID)},
		})
	}
	return problems
}

// missingProblem reports a subscriber that is still registered, but that no worker of its group
// runs any more.
func (f *facts) missingProblem(s *SubscriberStatus) Problem {
	g := &f.Groups[slices.IndexFunc(f.Groups, func(g Group) bool { return g.Name == s.Group })]
	text := "No worker has this subscriber"
	if since := pgvalue.FiniteOrNil(f.Member(s.Name).MissingSince); since != nil {
		text = "No worker has had this subscriber since " + words.Clock(*since, f.At)
	}
	text += ". " + g.retentionNote()

	if len(g.Differing) > 0 {
		return f.subscriberProblem(s, ProblemMissing, "is missing", text+" The program that stands by may have it.")
	}
	return f.subscriberProblem(s, ProblemMissing, "is missing", text,
		thenCheck("Start its program again, with this subscriber"),
		Remedy{"If it is permanently gone", "outbox subscriber forget " + words.ShellArgument(s.Name)})
}

// lagProblem reports a subscriber that is behind or stuck. s.late must not be nil.
func (f *facts) lagProblem(s *SubscriberStatus) Problem {
	late := s.late
	text := fmt.Sprintf("Event %d has waited for %s. ", late.ID, words.Duration(late.Age(f.At)))
	if late.Worker == nil {
		text += fmt.Sprintf("No replica serves its partition, %d.", late.Partition)
		return f.subscriberProblem(s, ProblemSlow, "is behind", text)
	}

	text += fmt.Sprintf("The worker %s has its partition, %d. ", late.Worker.location(), late.Partition)
	if !late.Worker.hasReport() {
		text += "That worker does not report its state, so failing marks or a full pool show only in its log and /readyz. "
	}
	if late.Worker.mayHangUnseen() {
		text += "That worker may hang, which your role cannot see without pg_monitor. "
	}
	if late.Stuck {
		text += "No call of the handler has ended in the last minute. If it hangs again after a restart, see " +
			"“A handler hangs” in " + manual.URL + "operations.md for what to do."
		return f.subscriberProblem(s, ProblemStuck, "is stuck", text, restartRemedies(late.Worker.Session)...)
	}
	if slices.Contains(f.Replayed, s.Name) {
		return f.subscriberProblem(s, ProblemSlow, "is behind", text+"It gets a replay or resend, which can explain that.")
	}
	text += "The handler may be slow: see “Backlog grows” in " + manual.URL + "operations.md for what to do."
	return f.subscriberProblem(s, ProblemSlow, "is behind", text)
}

// percent formats the progress of a backfill.
func percent(fraction float64) string { return fmt.Sprintf("%d %%", int(100*fraction)) }

// ownPollerProblems returns a problem if the service's own poller has left an event unpublished for
// longer than slowAfter.
func (f *facts) ownPollerProblems(s *SubscriberStatus) []Problem {
	overdue := f.PerSubscriber[s.Name].LongestDue
	if overdue.Age(f.At) <= slowAfter {
		return nil
	}
	text := "Event " + strconv.FormatInt(overdue.ID, 10) + " has waited " + words.Duration(overdue.Age(f.At)) +
		" for your own poller. " +
		"While that is registered, no group sets published_at, and the archive cannot delete new events."
	return []Problem{f.subscriberProblem(s, ProblemSlow, "is behind", text,
		thenCheck("If the poller should run, start it"),
		Remedy{
			When:    "If it has stopped permanently, and the group that replaces it has started",
			Command: "outbox subscriber forget " + groups.OwnPoller,
		})}
}
