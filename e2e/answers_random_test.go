package e2e_test

import (
	"errors"
	"flag"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

var answerSeeds = flag.Int("answer-seeds", 1, "how many histories TestAnswersAreNeverFalse plays")

// randomHistory deploys two programs, and acts as their operator.
type randomHistory struct {
	*programs
	random *rand.Rand
	groups [2]string
	events int64
}

var randomSubscribers = [2][]string{{"a", "b"}, {"c", "d"}}

func (h *randomHistory) oneOf(choices ...string) string { return choices[h.random.IntN(len(choices))] }

func (h *randomHistory) deploy(program int) {
	var subscriptions []string
	names := randomSubscribers[program]
	types := [2]string{h.oneOf("Paid", "Odd", "P*", "*"), h.oneOf("Paid", "Odd", "P*", "*")}
	chosen := h.random.Perm(2)[:1+h.random.IntN(2)]
	declaration := "<!"
	if len(chosen) == 2 && types[0] != types[1] && !strings.Contains(types[0]+types[1], "*") {
		declaration = "<"
	}
	for _, i := range chosen {
		subscriptions = append(subscriptions, names[i]+"="+types[i]+h.oneOf("", "", "!")+declaration+names[1-i])
	}
	h.t.Logf("group %q runs %v", h.groups[program], subscriptions)
	h.runOnce(h.groups[program], subscriptions...)
}

func (h *randomHistory) operate(program int) {
	ctx := h.t.Context()
	subscriber := groups.Stored(h.groups[program], h.oneOf(randomSubscribers[program]...))
	_, err := actions.Resend(ctx, h.db.Pool, nil, subscriber, actions.Order{})
	if _, unknown := errors.AsType[*inspect.UnknownSubscriberError](err); unknown {
		return
	}
	h.must(err)
	dead, err := inspect.Find(ctx, h.db.Pool, inspect.Filter{State: admin.Dead})
	h.must(err)
	dead = dead[h.random.IntN(len(dead)+1)/2:]
	id := 1 + h.random.Int64N(h.events)
	action := h.oneOf("retry", "discard", "discard", "resend", "replay", "forget", "regroup")
	h.t.Logf("%s: subscriber %s, event %d, dead letters %v", action, subscriber, id, dead)
	switch action {
	case "retry":
		h.redrive(dead...)
	case "discard":
		h.discard(dead...)
	case "resend":
		h.resend(subscriber, id)
	case "replay":
		h.replayFrom(subscriber, id)
	case "forget":
		h.must(actions.Forget(ctx, h.db.Pool, subscriber))
	case "regroup":
		to := map[string]string{"": "shop", "shop": "", "relay": "sink", "sink": "relay"}[h.groups[program]]
		_, err := actions.RenameGroup(ctx, h.db.Pool, h.groups[program], to)
		h.must(err)
		h.groups[program] = to
	}
}

func TestAnswersAreNeverFalse(t *testing.T) {
	t.Parallel()
	for seed := range *answerSeeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			h := &randomHistory{programs: newPrograms(t), random: rand.New(rand.NewPCG(uint64(seed), 0)), groups: [2]string{"", "relay"}}
			for range 12 {
				eventType := h.oneOf("Paid", "Placed", "Odd")
				h.emit(eventType)
				h.events++
				t.Logf("event %d is %s", h.events, eventType)
				h.deploy(h.random.IntN(3) / 2)
				h.operate(h.random.IntN(3) / 2)
				for id := range h.events {
					h.checkedOutcomes(id + 1)
				}
			}
		})
	}
}
