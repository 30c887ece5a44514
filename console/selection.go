package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lib/words"
)

// actOnAtMost is how many deliveries one action takes.
const actOnAtMost = 50_000

// selection has the deliveries that an action is about.
type selection struct {
	parts     []admin.Part
	byFilter  bool
	limitedTo string // "oldest" or "newest", if more may match than were chosen
	about     string // how they were chosen, for the record of the action
	command   string // the same action in a terminal
}

// statesFor has the states in which a delivery can be the object of an action.
var statesFor = map[admin.Verb][]admin.State{
	admin.VerbRetry:   {admin.Retrying, admin.Dead},
	admin.VerbDiscard: {admin.Dead},
	admin.VerbPass:    {admin.Retrying},
	admin.VerbResend:  {admin.Published},
}

// choose finds the deliveries of the events with the given ids, those with a class of errors, or
// else all that match a filter.
func (c *Console) choose(ctx context.Context, verb admin.Verb, v url.Values) (selection, error) {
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
	s := selection{parts: parts, about: "chosen one by one", command: "outbox events " + string(verb)}
	for _, id := range eventIDs(parts) {
		s.command += " " + strconv.FormatInt(id, 10)
	}
	if subscriber := v.Get("subscriber"); subscriber != "" {
		s.command += " --subscriber " + words.Shell(subscriber)
	}
	return s, nil
}

func (c *Console) chooseByFilter(ctx context.Context, verb admin.Verb, v url.Values) (selection, error) {
	f, err := parseFilter(v)
	if err != nil {
		return selection{}, &refusal{http.StatusBadRequest, "Invalid filter", err.Error()}
	}
	if !slices.Contains(statesFor[verb], f.State) || verb == admin.VerbResend {
		return selection{}, &refusal{http.StatusBadRequest, "These events cannot be chosen together", "Choose them one by one."}
	}
	parts, err := admin.FindOldest(ctx, c.cfg.DB, f, actOnAtMost)
	if err != nil {
		return selection{}, err
	}
	s := selection{parts: parts[:min(len(parts), actOnAtMost)], byFilter: true, about: f.String()}
	if len(s.parts) == actOnAtMost {
		s.limitedTo = "oldest"
	}
	if len(statesFor[verb]) == 1 {
		f.State = "" // The command implies it.
	}
	s.command = strings.Replace(command(f), "events list", "events "+string(verb)+" --all", 1)
	return s, nil
}

func (c *Console) chooseByError(ctx context.Context, verb admin.Verb, v url.Values) (selection, error) {
	f := admin.Filter{State: admin.State(v.Get("state")), Subscriber: v.Get("subscriber")}
	if !slices.Contains(statesFor[verb], f.State) {
		return selection{}, &refusal{http.StatusBadRequest, "This action does not apply to events in this state", nothingChanged}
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

// partsByID returns the deliveries of some events to which an action applies: those to one
// subscriber, or to all if subscriber is empty. It fails if one of the events has none.
func (c *Console) partsByID(ctx context.Context, verb admin.Verb, ids []string, subscriber string) ([]admin.Part, error) {
	var parts []admin.Part
	for _, text := range ids {
		id, err := eventID(text)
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

func (c *Console) partsOf(ctx context.Context, verb admin.Verb, id int64, subscriber string) ([]admin.Part, error) {
	if verb == admin.VerbResend && subscriber == "" {
		return []admin.Part{{Event: id}}, nil // admin.Resend finds the subscribers that have it.
	}
	var parts []admin.Part
	var mismatch *admin.StateError
	for _, state := range statesFor[verb] {
		found, err := admin.Choose(ctx, c.cfg.DB, []int64{id}, state, subscriber)
		if other, ok := errors.AsType[*admin.StateError](err); ok {
			mismatch = cmp.Or(mismatch, other)
			continue
		}
		if err != nil {
			return nil, err
		}
		parts = append(parts, found...)
	}
	if len(parts) == 0 && mismatch != nil {
		return nil, &refusal{http.StatusConflict, errChanged.title, mismatch.Error() + ". " + nothingChanged}
	}
	return parts, nil
}
