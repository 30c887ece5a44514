package inspect

import (
	"slices"
	"strings"
	"time"
)

// Verb is the kind of an operator's [Action].
type Verb string

// The verbs, each with the function that records it.
const (
	VerbRetry   Verb = "retry"   // actions.Retry
	VerbResend  Verb = "resend"  // actions.Resend
	VerbPass    Verb = "pass"    // actions.Pass and actions.Withdraw
	VerbDiscard Verb = "discard" // actions.Discard
	VerbPause   Verb = "pause"   // actions.Pause
	VerbResume  Verb = "resume"  // actions.Resume
	VerbErase   Verb = "erase"   // admin.Erase
	VerbReplay  Verb = "replay"  // actions.Replay
	VerbCancel  Verb = "cancel"  // actions.CancelScheduledEvent
	VerbRestore Verb = "restore" // actions.Unbar
	VerbEnd     Verb = "end"     // actions.Withdraw, for the deliveries of a replay or resend
)

// Action is the audit record of an operator's action, as stored in events.outbox_action.
type Action struct {
	// Verb is the kind of action.
	Verb Verb `json:"verb"`
	// By names the operator.
	By string `json:"by"`
	// At is when the action was taken.
	At time.Time `json:"at"`
	// About says how the events were chosen. See actions.Order.
	About string `json:"about"`
	// Subscribers names the subscribers whose delivery the action changed. An empty name stands for
	// the whole event. Only [Show] sets this field.
	Subscribers []string `json:"subscribers,omitempty"`
}

// Describe summarises one of the event's actions: who took it, for which subscribers, and whether
// they have received the event since. An example is "by ana, for mail: delivered".
func (d *Detail) Describe(a Action) string {
	text := "by " + a.By
	subscribers := slices.DeleteFunc(slices.Clone(a.Subscribers), func(name string) bool { return name == "" })
	if len(subscribers) == 0 {
		return text
	}
	text += ", for " + strings.Join(subscribers, " and ")
	if (a.Verb == VerbRetry || a.Verb == VerbResend) && d.deliveredTo(subscribers) {
		text += ": delivered"
	}
	return text
}
