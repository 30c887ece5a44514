package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// maxActionParts limits the number of deliveries that a filter selects for one action.
const maxActionParts = 50_000

// selection holds the deliveries that an action applies to. A delivery, or [states.Part], is one
// event for one subscriber.
type selection struct {
	parts     []states.Part
	byFilter  bool
	limitedTo string // "oldest" or "newest" if a limit may have cut off further matches
	about     string // a description of the selection, for the audit record
	command   string // the equivalent CLI command
	skipped   string // a sentence about the withdrawn matches that a filter leaves out
	warning   string // a sentence about the matches that a withdrawal leaves out
}

// statesFor lists the delivery states to which each action applies.
var statesFor = map[inspect.Verb][]states.State{
	inspect.VerbRetry:   {states.Retrying, states.Dead},
	inspect.VerbDiscard: {states.Dead},
	inspect.VerbPass:    {states.Retrying},
	inspect.VerbResend:  {states.Published},
}

// choose resolves the query parameters v to deliveries. It selects by error class or by event ids
// if v has those parameters, and by filter otherwise.
func (c *Console) choose(ctx context.Context, verb inspect.Verb, v url.Values) (selection, error) {
	if verb == verbWithdraw {
		return c.chooseUndelivered(ctx, v)
	}
	if v.Has("error-class") {
		return c.chooseByError(ctx, verb, v)
	}
	if !v.Has("id") {
		return c.chooseByFilter(ctx, verb, v)
	}
	parts, err := c.partsByID(ctx, verb, v["id"], v.Get("subscriber"))
	if err != nil {
		return selection{}, err
	}
	s := selection{about: "chosen one by one"}
	s.parts, err = keepShown(parts, v)
	if err != nil || len(s.parts) < len(parts) {
		return s, err // The command would take the other deliveries too.
	}
	s.command = "outbox events " + string(verb)
	for _, id := range states.EventIDs(parts) {
		s.command += " " + strconv.FormatInt(id, 10)
	}
	s.command += words.Flag("subscriber", v.Get("subscriber"))
	return s, nil
}

func (c *Console) chooseByFilter(ctx context.Context, verb inspect.Verb, v url.Values) (selection, error) {
	f, err := parseActionFilter(v)
	if err != nil {
		return selection{}, &pageError{http.StatusBadRequest, "Invalid filter", err.Error()}
	}
	discardsWithdrawn := verb == inspect.VerbDiscard && f.State == states.InWithdrawal
	if !slices.Contains(statesFor[verb], f.State) && !discardsWithdrawn || verb == inspect.VerbResend {
		return selection{}, &pageError{
			status: http.StatusBadRequest,
			title:  "These events cannot be selected by a filter",
			text:   "Select them one by one.",
		}
	}
	parts, err := inspect.FindOldest(ctx, c.cfg.DB, f, maxActionParts)
	if err != nil {
		return selection{}, err
	}
	s := selection{parts: parts[:min(len(parts), maxActionParts)], byFilter: true, about: f.String()}
	if len(s.parts) == maxActionParts {
		s.limitedTo = "oldest"
	}
	if f.State == states.Dead {
		s.skipped, err = c.skippedByFilter(ctx, verb, f)
	}
	if discardsWithdrawn {
		return s, nil // No command has this filter.
	}
	if len(statesFor[verb]) == 1 {
		f.State = "" // The command implies the state, so omit the flag.
	}
	s.command = "outbox events " + string(verb) + " --all" + filterFlags(f)
	return s, err
}

func (c *Console) chooseByError(ctx context.Context, verb inspect.Verb, v url.Values) (selection, error) {
	f := inspect.Filter{State: states.State(v.Get("state")), Subscriber: v.Get("subscriber")}
	if !slices.Contains(statesFor[verb], f.State) {
		return selection{}, &pageError{
			status: http.StatusBadRequest,
			title:  "This action does not apply to events in this state",
			text:   nothingChanged,
		}
	}
	class, complete, err := c.findClass(ctx, v)
	if err != nil {
		return selection{}, err
	}
	s := selection{parts: class.Parts, byFilter: true, about: f.String() + ", with the same error"}
	if !complete {
		s.limitedTo = "newest"
	}
	return s, nil
}

// shownParam lists the deliveries that a page has shown, as [encodeParts] does. An event's id alone
// would also select those that a filter has hidden, or that have failed since.
const shownParam = "shown"

// keepShown returns those of parts that the [shownParam] of v lists, or all if v has none.
func keepShown(parts []states.Part, v url.Values) ([]states.Part, error) {
	if !v.Has(shownParam) {
		return parts, nil
	}
	shown, err := decodeParts(v[shownParam])
	if err != nil {
		return nil, errInvalidForm
	}
	return slices.DeleteFunc(slices.Clone(parts), func(part states.Part) bool { return !slices.Contains(shown, part) }), nil
}

// partsByID returns the deliveries of the given events to which verb applies. If subscriber is not
// empty, it returns only that subscriber's deliveries. It fails if any event has no such delivery.
func (c *Console) partsByID(ctx context.Context, verb inspect.Verb, ids []string, subscriber string) ([]states.Part, error) {
	var parts []states.Part
	for _, text := range ids {
		id, err := parseEventID(text)
		if err != nil {
			return nil, err
		}
		found, err := c.partsOf(ctx, verb, id, subscriber)
		if err != nil {
			return nil, err
		}
		parts = append(parts, found...)
	}
	return parts, nil
}

func (c *Console) partsOf(ctx context.Context, verb inspect.Verb, id int64, subscriber string) ([]states.Part, error) {
	if verb == inspect.VerbResend && subscriber == "" {
		return []states.Part{{Event: id}}, nil // The caller looks up the recipients.
	}
	if verb == inspect.VerbPass && subscriber != "" {
		parts, err := inspect.ChooseUndelivered(ctx, c.cfg.DB, []int64{id}, subscriber)
		if mismatch, ok := errors.AsType[*inspect.StateError](err); ok {
			return nil, &pageError{http.StatusConflict, errChanged.title, mismatch.Error() + ". " + nothingChanged}
		}
		return parts, err
	}
	var parts []states.Part
	var mismatch *inspect.StateError
	for _, state := range statesFor[verb] {
		found, err := inspect.Choose(ctx, c.cfg.DB, []int64{id}, state, subscriber)
		if other, ok := errors.AsType[*inspect.StateError](err); ok {
			mismatch = cmp.Or(mismatch, other)
			continue
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, found...)
	}
	if len(parts) == 0 && mismatch != nil {
		return nil, &pageError{http.StatusConflict, errChanged.title, mismatch.Error() + ". " + nothingChanged}
	}
	return parts, nil
}
