package deploys

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

const (
	// undelivered leaves an event that no call can have fetched.
	undelivered = "start a=Refund; stop all; publish Refund x;"
	// delivered leaves two events whose repeats wait for the next start.
	delivered = "start a=Refund; publish Refund x; publish Refund x; settle; stop all;"
)

// actionStories state the rules for withdrawals and replays.
var actionStories = map[string]string{
	// Only an id or the action gets a withdrawn delivery back.
	"a retry by filter skips it": undelivered + "withdraw Refund; retry-all; start a=Refund; inspect",
	"a replay skips it":          delivered + "publish Refund x; withdraw Refund; discard; replay a; start a=Refund; inspect",
	"a running replay skips it": `start a=OrderA,Refund; publish OrderA x; settle; stop all; replay a;
		publish Refund x; withdraw Refund; discard; start a=OrderA,Refund; inspect`,
	"a resend by filter skips it":   undelivered + "withdraw Refund; discard; resend Refund a; start a=Refund; inspect",
	"the action gets it back":       undelivered + "withdraw Refund; start a=Refund; inspect; restore",
	"the id gets it back":           undelivered + "withdraw Refund; start a=Refund; inspect; restore id",
	"the action undoes the discard": undelivered + "withdraw Refund; discard; start a=Refund; inspect; restore",
	"the id undoes the discard":     undelivered + "withdraw Refund; discard; start a=Refund; inspect; restore id",
	"a pass is skipped too":         undelivered + "give-up Refund; start a=Refund; retry-all; inspect; discard; replay a; inspect; restore",
	"a running replay skips it after the undo": `start a=OrderA,Refund; publish OrderA x; publish Refund x; publish OrderA x;
		settle; stop all; bar Refund; replay a; restore; start a=OrderA,Refund; inspect`,
	"a delivered event is barred": delivered + "bar Refund; start b<a=Refund; replay b; inspect; restore; replay b",

	// A withdrawal stops every match that would still be sent.
	"it waits for a dropped type": `start a=OrderA,Refund; start a=OrderA; stop old; publish Refund x;
		withdraw Refund; inspect; start a=OrderA,Refund; stop old; retry-all; replay a; inspect; restore`,
	"it waits for a standby":      "start a=OrderA; start a=OrderA,Refund; publish Refund x; pass; withdraw Refund; stop old; inspect",
	"it waits for any subscriber": "publish Refund x; withdraw Refund; start a=Refund; publish Refund x",
	"another's retry does not reach a missing subscriber": `start a=OrderA b=OrderA,OrderB; kill all; reject OrderA x;
		start b=OrderA<a,OrderB; withdraw OrderA; retry-all`,
	"a missing subscriber shows its withdrawal": `start a=*; fail OrderA y; publish Refund y; withdraw Refund;
		start c=OrderA<a; stop old`,
	"a replay stays one in a merge": `start a=Refund; start b=Refund; stop old; publish Refund x; settle; stop all;
		replay b; rename a b; withdraw Refund; start b=Refund`,
	"a retry for a missing subscriber is not delivered": `start a=OrderA,OrderB; reject OrderB x; settle; kill all;
		start d=OrderA; retry-all`,
	"a retry stays delivered when its subscriber goes missing": `start a=OrderB; stop all; publish OrderB x;
		withdraw OrderB; restore; start a=OrderB; settle; stop all; start d=OrderA`,
	"a retry stays delivered when only a missing subscriber has its type": `start a=Order*; pause a; publish OrderB y;
		withdraw OrderB; start a=Order* b=Order*; restore id; kill old; resume; start a=Order*; stop old; settle;
		kill all; start a=OrderA`,
	"a scheduled event is delivered": undelivered + "schedule Refund x; withdraw Refund; start a=Refund; mature",
	"it waits for a standby's new subscriber": `start a=Refund; pause a; start a=Refund b=Refund; publish Refund x;
		withdraw Refund; stop old; inspect`,
	"a standby's subscriber is not bound by another's withdrawal": `start a=Refund; pause a; start a=Refund b=Refund;
		publish Refund x; withdraw Refund a; stop old; inspect`,

	// Ending a replay or resend restores the state before it.
	"an ended replay leaves nothing": delivered + "replay a; end-replay; retry-all; start a=Refund; inspect; replay a",
	"a retrying replay ends":         delivered + "relapse; replay a; start a=Refund; settle; stop all; end-replay; start a=Refund",
	"a dead replay ends":             delivered + "relapse reject; replay a; start a=Refund; settle; stop all; end-replay; start a=Refund",
	"a withdrawal ends a replay":     delivered + "replay a; withdraw Refund; start a=Refund; inspect; replay a",
	"a queued first delivery remains": `start a=OrderA; start a=OrderA,Refund; publish Refund y; publish OrderA x;
		pass; pause a; stop old; stop all; replay a; end-replay; start a=OrderA,Refund`,

	// An action waits for the running calls, and leaves new events alone.
	"a withdrawal waits for a call": "start a=Refund; race withdraw Refund x a; inspect; discard; restore",
	"a replay repeats no new event": "start a=Refund; publish Refund x; race replay Refund x a; publish Refund x; inspect",
	"a discard is undone once":      "start a=Refund; stall Refund x after; withdraw Refund; discard; wake; inspect; restore",

	// "Delivered" means that a handler has succeeded.
	"an ended resend is not delivered":   delivered + "resend Refund a; end-replay; start a=Refund; inspect",
	"a withdrawn retry is not delivered": undelivered + "withdraw Refund; restore; withdraw Refund; discard; start a=Refund; inspect",
	"a late success is booked once":      "start a=Refund; stall Refund x after; withdraw Refund; wake; inspect; restore",
	"a late call is booked once":         "start a=Refund; stall Refund x before; withdraw Refund; wake; inspect; restore",

	// A rename or move changes none of these answers.
	"the action follows a rename": undelivered + "withdraw Refund; start b<a=Refund; inspect; restore",
	"the action follows a move": `start a=OrderA,Refund; stop all; publish Refund x; withdraw Refund;
		start a=OrderA b=Refund<a; inspect; restore`,
	"a discard follows a move and its rollback": `start a=OrderA,Refund; stop all; publish Refund x; withdraw Refund; discard;
		start a=OrderA b=Refund<a; replay b; inspect; stop all; start a=OrderA,Refund; replay a; inspect`,
	"a later subscriber does not hold a merged one's resend": `start a=OrderA; pause a; publish OrderA x; withdraw OrderA;
		start b=Order* c=OrderA; stop old; resend OrderA c; stop all; rename a c; start c=OrderA d=OrderA; inspect`,
	"a discard follows a rename":   undelivered + "withdraw Refund; discard; start b<a=Refund; inspect",
	"a replay ends after a rename": delivered + "replay a; rename a b; end-replay; start b=Refund; inspect",
	"a replay ends after a move": `start a=OrderA,Refund; publish Refund x; settle; relapse; replay a; settle; stop all;
		start a=OrderA b=Refund<a; stop all; end-replay; repair; start a=OrderA b=Refund<a; inspect`,

	"a retired subscriber has had its replay": `start a=Refund; publish Refund x; settle; stop all; start c=Refund<a;
		replay c; settle; stop all; start a=Refund; inspect`,

	// Rare orders of actions and deploys.
	"a replay follows a pause at once": "start a=Refund; pause a; publish Refund x; replay a; withdraw Refund",
	"a withdrawn resend was to be the first delivery": `start a=Refund; publish Refund x; settle; stop all;
		start a=Refund b=Refund; pause b; resend Refund b; withdraw Refund; inspect; restore`,
	"a standby's events wait for its former name": `start a=OrderA b=Refund; kill all; start a=OrderA c=OrderB;
		start a=OrderA c<b=OrderB,Refund; publish Refund x; inspect; stop old`,
	"a withdrawn retry of a dropped type stays withdrawn": `start a=OrderA,Refund; fail Refund x; settle; stop all;
		start a=OrderA; publish OrderA x; settle; stop all; retry-all; withdraw Refund;
		start a=OrderA,Refund; publish Refund x; inspect`,
	"an earlier request's dead letter ends too": `start a=OrderA,Refund; publish Refund x; publish OrderA y; settle;
		relapse reject; resend Refund a; settle; stop all; resend OrderA a; end-replay; retry-all;
		start a=OrderA,Refund; inspect`,
	"a withdrawal unblocks an event whose type is then dropped": `start a=Order*; fail OrderB x; settle; publish OrderZ x;
		stop all; withdraw OrderB a; start a=OrderA; inspect`,
	"a retry for a standby is not followed to a newcomer": `start a=*; start c=*; reject OrderA y; withdraw OrderA; pause a;
		restore; stop all; start a=* c=Refund d=OrderA`,
	"an earlier replay's dead letter is withdrawn like any other": `start a=*; publish OrderZ y; relapse; replay a;
		stop all; replay a; start a=OrderA b=*; withdraw OrderZ a; inspect; restore; start a=* b=*; stop old`,
	"a replay passes a withdrawn event, whose type is then dropped": `start a=Order*; publish OrderA y;
		settle; stop all; publish OrderB y; publish OrderA y; withdraw OrderA; publish OrderB y; replay a; start a=OrderA`,
	"a retry ends when it is withdrawn again, and its type dropped": `start a=Order*; pause a; stop all; publish OrderB x;
		withdraw OrderB a; restore; withdraw OrderB a; start a=OrderA`,
}

func TestActionStories(t *testing.T) {
	tier.In(t, tier.Slow, tier.Histories)
	s := newStage(t)
	defer s.wait()
	tell := s.teller(t)
	for name, steps := range actionStories {
		tell(name+", named", "named;"+steps)
		tell(name+", unnamed", "unnamed terse;"+steps)
		tell(name+", beside a relay", "unnamed relay;"+steps)
	}
}
