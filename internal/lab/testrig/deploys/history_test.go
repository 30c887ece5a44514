package deploys

import (
	"fmt"
	"slices"
	"strings"
)

// history is what happens to one group. Its text form is a story: the settings and then the steps,
// separated by semicolons.
type history struct {
	settings []setting
	steps    []step
}

type setting string

const (
	named   setting = "named"
	unnamed setting = "unnamed"
	single  setting = "single"
	pooled  setting = "pooled"
	relayed setting = "relay" // another group subscribes to "*"
	audited setting = "audit" // the group has Config.Audit
	terse   setting = "terse" // the author declares no move that only reverts an earlier one
)

func (h history) is(s setting) bool { return slices.Contains(h.settings, s) }

// step is one action. A step that does not apply does nothing, so any step can be left out.
type step struct {
	verb verb
	args []string
}

type verb string

// The verbs, with their arguments.
const (
	start verb = "start" // RELEASE: start a replica, and wait until it is ready
	stop  verb = "stop"  // SELECTION: shut replicas down, one after another
	kill  verb = "kill"  // SELECTION: end replicas without a shutdown
	stall verb = "stall" // TYPE AGGREGATE PLACE: publish, and freeze the owners in that call
	wake  verb = "wake"  // let the frozen replicas go on

	publish verb = "publish" // TYPE AGGREGATE
	fail    verb = "fail"    // TYPE AGGREGATE [SUBSCRIBER]: publish an event whose calls fail
	reject  verb = "reject"  // TYPE AGGREGATE: publish an event that becomes a dead letter
	delay   verb = "delay"   // TYPE AGGREGATE: like fail, but the retry is due in a day
	repair  verb = "repair"  // let the handlers accept all those events
	begin   verb = "begin"   // TYPE AGGREGATE: publish in a transaction that stays open
	commit  verb = "commit"  // commit that transaction

	schedule verb = "schedule" // TYPE AGGREGATE: schedule an event for tomorrow
	mature   verb = "mature"   // let the scheduled event become due
	relapse  verb = "relapse"  // [reject]: let the handlers fail or reject all booked events

	withdraw  verb = "withdraw"   // TYPE [SUBSCRIBER]: withdraw the unpublished events
	race      verb = "race"       // replay|withdraw TYPE AGGREGATE SUBSCRIBER: act during a slow call
	giveUp    verb = "give-up"    // TYPE: like withdraw, with actions.Pass
	bar       verb = "bar"        // TYPE: keep the delivered events from replays
	discard   verb = "discard"    // discard the withdrawn deliveries, by action
	restore   verb = "restore"    // [id]: retry, and get the withdrawn deliveries back by action or id
	retryAll  verb = "retry-all"  // retry, and retry all other dead letters by filter
	resend    verb = "resend"     // TYPE SUBSCRIBER: resend by filter
	replay    verb = "replay"     // SUBSCRIBER: replay all events
	endReplay verb = "end-replay" // end the replays and resends of all subscribers

	retry   verb = "retry"          // repair, and retry the rejected events
	pause   verb = "pause"          // SUBSCRIBER
	resume  verb = "resume"         // resume all subscribers
	rename  verb = "rename"         // OLD NEW: actions.Rename, if no replica runs
	forget  verb = "forget-standby" // admin.ForgetStandby, if no standby runs
	archive verb = "archive"        // admin.Archive, without a retention

	settle  verb = "settle"  // wait for every delivery that is due
	examine verb = "inspect" // settle, and check inspect.Show, status.Look and events.outbox
	pass    verb = "pass"    // wait until all events are published or unclaimed
)

// selection chooses among the running replicas.
type selection string

const (
	allReplicas selection = "all"
	oldest      selection = "one"
	newRelease  selection = "new" // the replicas of the release that was started last
	oldReleases selection = "old" // all others
)

// place is where in a call a replica freezes.
type place string

const (
	beforeCall   place = "before"
	withinCall   place = "within"
	beforeCommit place = "committing" // like withinCall, but the handler's session survives
	afterCall    place = "after"
)

func parseStep(text string) step {
	first, rest, _ := strings.Cut(strings.TrimSpace(text), " ")
	return step{verb(first), strings.Fields(rest)}
}

// arg returns an argument, or "" if it was left out.
func (s step) arg(i int) string {
	if i >= len(s.args) {
		return ""
	}
	return s.args[i]
}

func (s step) String() string {
	return strings.Join(append([]string{string(s.verb)}, s.args...), " ")
}

func parseHistory(story string) history {
	var h history
	parts := strings.Split(story, ";")
	for word := range strings.FieldsSeq(parts[0]) {
		h.settings = append(h.settings, setting(word))
	}
	for _, part := range parts[1:] {
		h.steps = append(h.steps, parseStep(part))
	}
	return h
}

func (h history) String() string {
	parts := []string{strings.Trim(fmt.Sprint(h.settings), "[]")}
	for _, s := range h.steps {
		parts = append(parts, s.String())
	}
	return strings.Join(parts, "; ")
}
