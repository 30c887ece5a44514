package deploys

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// stories holds the steps of histories that have failed before, or that state a rule. Each plays in
// a named group, and with a terse author in the unnamed group, beside a relay.
var stories = map[string]string{
	"a former name that a move has removed is not merged": `start a=Order*; start a=Order* b=*; stop old; publish Other y;
		settle; start a=Order* c=*<b; stop old; start a=Order* c=* d<b=Order*; stop old; inspect`,
	"a rollback drops a type": `start ledger=OrderA,Refund; publish Refund x; settle;
		start ledger=OrderA; stop old; publish OrderA x; settle;
		publish Refund x; publish OrderA x; inspect;
		start ledger=OrderA,Refund; stop old`,

	"a type moves, moves back and moves again": `start ledger=OrderA,Refund;
		start ledger=OrderA refunds=Refund<ledger; stop new; publish Refund x; inspect;
		start ledger=OrderA refunds=Refund<ledger; publish Refund x; fail Refund y; publish Refund y; settle;
		stop old; publish Refund x; inspect;
		start ledger=OrderA,Refund; publish Refund x; settle; stop old; publish Refund x; inspect;
		start ledger=OrderA refunds=Refund<ledger; publish Refund x; settle; stop old`,

	"a part of a dropped pattern moves": `start a=*; stop all; start a=Order*; stop all;
		start a=OrderA b=Order*<a; stop all; start a=OrderA,Other b=Order*<a; publish OrderB x; inspect`,

	"a wait that a period cannot store is widened": `start a=* b=OrderB; stop all; start a=Order* b=OrderB; stop all;
		start a=OrderA b=Order*<a,OrderB; publish OrderZ y; publish OrderB x; inspect; pass;
		stop all; start a=Order* b=OrderB; inspect`,

	"a merged subscriber is renamed again": `start a=Refund; stop all; start b=Refund;
		publish Refund x; settle; stop all; rename a b; start c<b=Refund; inspect`,

	"a late call": `start ledger=Refund mail=Refund; start mail=Refund;
		stall Refund x before; settle; wake; stop new`,

	"a late failure": `start ledger=Refund mail=Refund; start mail=Refund;
		stall Refund x within; settle; wake; stop new`,

	"a late commit of a handler": `start ledger=OrderA,Refund; start ledger=OrderA refunds=Refund<ledger;
		stall Refund x committing; wake; inspect; stop new`,

	"a late success": `start ledger=OrderA,Refund; start ledger=OrderA;
		stall Refund x after; wake; inspect; stop new`,

	"an operator renames after the deploy": `start ledger=Refund; publish Refund x; fail Refund y; settle;
		stop all; start books=Refund; publish Refund x; inspect;
		stop all; rename ledger books; start books=Refund`,

	"a part of a pattern moves back": `start ledger=Order*,Refund; start ledger=Refund orders=Order*<ledger; stop old;
		start ledger=OrderA,Refund; stop old; publish OrderA x; publish OrderB x; inspect;
		start ledger=Refund orders=Order*<ledger; stop old`,

	"a pattern moves without a type that both had": `start ledger=Order* orders=OrderB;
		start ledger=OrderA orders=Order*<ledger; stop old; publish OrderB x; settle;
		start ledger=Order*,OrderB; stop old; publish OrderB x`,

	"a type is dropped during its catch-up": `start ledger=Refund; fail Refund x; settle;
		start ledger=OrderA,Refund; publish OrderA x; stop old; start ledger=Refund; stop old; inspect`,

	"an operator merges a name that had another type": `start ledger=OrderA,Refund mail=Refund;
		start books=OrderA mail=Refund; stop old; publish Refund x; inspect;
		stop all; rename ledger books; start books=OrderA mail=Refund`,

	"a missing subscriber returns without a type": `start ledger=OrderA,Refund mail=Refund;
		start mail=Refund; stop old; publish Refund x; inspect; stop all; start ledger=OrderA mail=Refund`,

	"a removed giver is added again": `start ledger=OrderA,Refund mail=Refund; pause mail;
		start ledger=OrderA mail=Refund refunds=Refund<ledger; stop old; publish Refund x; settle;
		start ledger=OrderA,Refund mail=Refund; stop old;
		start ledger=OrderA,Refund mail=Refund refunds=Refund; stop old; inspect`,

	"a late success of a type that is given up": `start ledger=OrderA,Refund; start ledger=OrderA;
		stall Refund x after; settle; wake; stop old; forget-standby`,

	"a pattern is partly moved and partly dropped": `start ledger=Refund mail=*;
		start ledger=*<mail mail=Order*; stop old; publish Refund x`,

	"one of two removed givers keeps a retry": `start a=OrderA,Refund;
		start a=OrderA b=Refund<a c=Refund<a; stop old; fail Refund x b; inspect;
		start a=OrderA,Refund; stop old; inspect; forget-standby; stop all; start a=OrderA,Refund; inspect`,

	"a pattern widens": `start ledger=OrderA; start ledger=Order*;
		publish OrderB x; publish OrderA x; inspect; stop old`,

	"a declared rename, and back": `start ledger=Refund; start books<ledger=Refund;
		publish Refund x; reject Refund x; fail Refund y; publish Refund y; settle; pause ledger;
		stop old; publish Refund x; inspect; resume; inspect; pause books;
		start ledger=Refund; stop old; publish Refund x; inspect; repair; resume; inspect`,

	"a second canary adds another type": `start ledger=OrderA; start ledger=OrderA,Refund; stop new;
		start ledger=OrderA,OrderB; publish Refund x; publish OrderB y; settle; stop new;
		start ledger=OrderA,OrderB,Refund; stop old; inspect`,

	"the old release wins back": `start mail=OrderA,Refund; publish Refund x; pass; start mail=OrderA;
		stall Other y before; publish Refund x; publish Refund x; pass; stop new; wake; pass`,

	"a new audit of all types does not take a dropped type": `start ledger=OrderA,Refund;
		start ledger=OrderA audit=*; stop old; publish Refund x; inspect;
		start ledger=OrderA,Refund audit=*; stop old`,

	"a narrowed audit does not swallow an added type": `start ledger=OrderA audit=*;
		start ledger=OrderA,Refund audit=OrderB; publish Refund x; settle; stop old; publish Refund x; inspect;
		start ledger=OrderA audit=*; publish Refund x; settle; stop old`,

	"a rollback of unrelated changes moves nothing": `start ledger=OrderA,Refund audit=OrderB;
		start ledger=OrderA audit=OrderB,Refund; publish Refund x; settle; stop old; publish Refund x; inspect;
		start ledger=OrderA,Refund audit=OrderB; publish Refund x; settle; stop old`,

	"two moves of one type stay apart": `start ledger=OrderA,Refund mail=OrderA,Refund; fail Refund x mail; settle;
		start ledger=OrderA mail=OrderA books=Refund<ledger post=Refund<mail; stop old; fail Refund y post; inspect;
		start ledger=OrderA,Refund mail=OrderA,Refund; stop old; inspect`,

	"a rollback reverts two moves at once": `start a=*; start a=Order* b=Refund<a; stop old;
		start a=Order* c=Refund<b; stop old; fail Refund x; publish Refund y; inspect; start a=*; stop old`,

	"a canary means no move": `start a=Order*; start a=OrderA b=OrderB; publish OrderB x; settle; stop new;
		start a=OrderA b=OrderB<a; publish OrderB x; settle; stop old; inspect`,

	"a canary of all types would take a part of a pattern": `start a=Order*; start a=OrderA c=*<a; stop new;
		publish OrderB x; publish OrderA x; inspect; start a=OrderA c=*<a; stop old; inspect`,

	"one of two givers keeps a retry through a rollback": `start a=OrderA,Refund b=OrderA,Refund; fail Refund x b; settle;
		start a=OrderA b=OrderA c=Refund<a<b; stop old; inspect; start a=OrderA,Refund b=OrderA,Refund; stop old; inspect`,

	"a removed giver keeps the retry of a forgotten type": `start a=Refund b=*; fail Other y; settle; stop all;
		start a=Refund b=Order*; forget-standby; stop all; start a=Order*<b,Refund; inspect`,

	"a subscriber that only stood by is renamed": `start a=Refund b=OrderA; start a=Refund b=OrderA c=OrderA; stop new;
		publish OrderA x; pass; stop all; start a=Refund b=OrderA d<c=OrderA; inspect`,

	"a rollback of a removal moves nothing": `start ledger=OrderA mail=Refund; start ledger=OrderA,Refund; stop old;
		publish Refund x; settle; start ledger=OrderA mail=Refund; stop old`,

	"an operator merges a giver that has kept a pattern": `start a=Order*; start b=OrderA c=OrderB<a; stop all;
		start b=OrderA c=OrderB<a; stop all; rename a b; start b=OrderA c=OrderB<a; publish OrderB x; inspect`,

	"a rollback splits merged subscribers": `start ledger=Refund mail=Order*; start both<ledger<mail=Order*,Refund;
		stop old; fail OrderA x; publish OrderB y; inspect; start ledger=Refund mail=Order*; publish OrderB y; settle; stop old`,

	"a dropped type frees its aggregates": `start mail=OrderA,Refund; delay Refund x; publish OrderA x; settle;
		stop all; start mail=OrderA; inspect`,

	"a rollback reverts an addition and a later removal": `start a=Refund; start a=Refund b=Refund; stop old;
		start b=Refund; stop old; publish Refund x; settle; start a=Refund; publish Refund x; settle; stop old`,

	"a withdrawal outlasts a rollback": `start a=OrderA,Refund; stop all; start a=OrderA; publish Refund x; pass;
		stop all; withdraw Refund; start b<a=OrderA,Refund; retry-all; replay b; inspect; restore`,
}

// lateSuccess leaves an event that is handled, but has become a dead letter without a subscriber.
// No ending may repeat it.
const lateSuccess = `unnamed; start a=Order*,Refund; start b=Order*; stall Refund x after; fail Refund x; settle;
	wake; kill old; stop all;`

var lateSuccessEndings = []string{
	"rename a b", "rename a c", "rename b a", "start a=Order* c=Refund", "start a=Order*; settle; stop all; start a=Order*,Refund",
}

// loneMove moves a dead letter between the only subscribers of two releases.
// The giver stays registered, because of its pattern. No way back may revive the dead letter.
const loneMove = `unnamed; start a=Order*; reject OrderA x; inspect; repair; stop all;
	start b=OrderA<a; reject OrderA y; inspect; repair; stop all;`

var loneMoveReturns = []string{
	"start a=Order*", "start a=OrderA", "start a=Order* b=Refund", "start c<a=Order*", "start a<b=Order*",
	"rename b a; start a=Order*", "start c=OrderA<b; stop all; start a=Order*",
}

// rollouts holds stories in which the release NEW adds a subscription to Refund to the release OLD.
// Each plays once for each of the additions, beside a relay.
var rollouts = map[string]string{
	"a rolling deploy": `start OLD; publish Refund x; pass;
		start NEW; publish Refund x; publish Refund y; publish Refund x; pass; stop old; publish Refund x; pass`,

	"a publisher commits after the standby is ready": `start OLD; begin Refund x; publish Refund x; pass;
		start NEW; commit; pass; stop old; pass`,

	"a canary": `start OLD; start NEW; stop new; publish Refund x; pass; inspect; forget-standby; inspect;
		start NEW; stop new; publish Refund x; publish Refund x; pass; inspect;
		stop all; publish Refund x; start NEW; pass`,
}

var additions = map[string]struct{ group, old, new string }{
	"a type in a named group":        {"named", "mail=OrderA", "mail=OrderA,Refund"},
	"a wider type":                   {"named", "mail=RefundDenied", "mail=Refund*"},
	"a subscriber in a named group":  {"named", "mail=OrderA", "mail=OrderA ledger=Refund"},
	"a type of a lone subscriber":    {"unnamed", "mail=OrderA", "mail=OrderA,Refund"},
	"a type beside all types":        {"unnamed", "all=* mail=OrderA", "all=* mail=OrderA,Refund"},
	"a subscriber beside a lone one": {"unnamed", "all=*", "all=* ledger=Refund"},
	"a subscriber beside several":    {"unnamed", "all=* mail=OrderA", "all=* mail=OrderA ledger=Refund"},
}

// tableStories are about published_at and the retry columns. They need no relay, which would want
// every type.
var tableStories = map[string]string{
	"the worst failure shows":       "named audit; start a=Refund b=Refund; fail Refund x a; reject Refund y; inspect; archive; retry; inspect",
	"a stopped group holds":         "named relay; start a=Refund; stop all; publish Refund x; archive; start a=Refund; inspect",
	"a standby's type is not dead":  "named; start a=Refund; start a=OrderA,Refund; publish OrderA x; publish Other y; inspect; stop old; inspect",
	"a retry skips an awaited type": "unnamed; start a=Refund; start a=Refund d=*; publish Other y; inspect; retry-all; inspect; stop old; inspect",
	"a discard is audited":          "named audit; start a=Refund; fail Refund x; withdraw Refund; inspect; discard; archive; inspect",
}

// tailStories keep an event unpublished, and publish a later one of its aggregate. Then a new
// subscriber of both types starts.
var tailStories = map[string]string{
	"a retry":              "start a=OrderA b=OrderB; fail OrderA x a; publish OrderB x",
	"a pause":              "start a=OrderA b=OrderB; pause a; publish OrderA x; publish OrderB x",
	"a missing subscriber": "start a=OrderA b=OrderB; stop all; start b=OrderB; publish OrderA x; publish OrderB x",
	"no subscriber":        "start b=OrderB; publish OrderA x; publish OrderB x; publish OrderB x",
	"a later dead letter":  "start a=OrderA b=OrderB; fail OrderA x a; reject OrderB x",
}

// teller returns a function that plays a story as a subtest.
func (s *stage) teller(t *testing.T) func(name, story string) {
	return func(name, story string) {
		s.run(t, name, func(t *testing.T) {
			h := parseHistory(story)
			err := s.play(t, h, allEvents)
			if err == nil {
				return
			}
			t.Errorf("%v\n-story '%s'", err, h)
			if *ownStory != "" && !*showLogs {
				s.reportShrunk(t, failure{h, err})
			}
		})
	}
}

func TestStories(t *testing.T) {
	tier.In(t, tier.Slow, tier.Histories)
	s := newStage(t)
	defer s.wait()
	tell := s.teller(t)
	if *ownStory != "" {
		tell("own", *ownStory)
		return
	}
	for name, steps := range stories {
		tell(name+", named", "named relay;"+steps)
		tell(name+", unnamed", "unnamed relay terse;"+steps)
	}
	for name, story := range tableStories {
		tell(name, story)
	}
	for name, steps := range tailStories {
		next := "b=OrderB new=Order*"
		if strings.Contains(steps, "a=OrderA") {
			next = "a=OrderA " + next
		}
		tell("a tail after "+name+", rolling", "named;"+steps+"; inspect; start "+next+"; stop old; inspect")
		tell("a tail after "+name+", with downtime", "unnamed;"+steps+"; inspect; stop all; start "+next+"; inspect")
	}
	for _, ending := range lateSuccessEndings {
		tell("after a late success, "+ending, lateSuccess+ending)
	}
	for _, back := range loneMoveReturns {
		tell("after a lone move, "+back, loneMove+back+"; publish OrderA x; publish OrderA y; inspect")
	}
	for name, steps := range rollouts {
		for addition, a := range additions {
			tell(name+", "+addition, a.group+" relay;"+strings.NewReplacer("OLD", a.old, "NEW", a.new).Replace(steps))
		}
	}
}
