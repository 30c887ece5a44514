package console

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// verbWithdraw stops the undelivered events of a list, as `outbox events pass --state` does.
const verbWithdraw inspect.Verb = "withdraw"

// foundInField is the state in which a withdrawal's deliveries were found.
const foundInField = "found-in"

// waitsForCalls is an effect of each action that holds its subscribers.
const waitsForCalls = "The action first waits up to 10 seconds for the handler calls that are running."

// canWithdraw reports whether the console withdraws a list in the given state.
func canWithdraw(state states.State) bool {
	return state != states.All && slices.Contains(inspect.UndeliveredStates, state)
}

// offerWithdrawal adds the button that withdraws the undelivered events of the list. The "All" tab
// has it only with a filter.
func (p *eventsPage) offerWithdrawal() {
	f := p.Filter
	if f.State == states.All && p.Filtered {
		f.State = states.Unpublished
	}
	isOpen := func(row eventRow) bool {
		return slices.Contains(inspect.UndeliveredStates, row.State) ||
			slices.ContainsFunc(row.LackedBy, func(l states.Delivery) bool { return l.State != states.Dead })
	}
	if p.Conflict == "" && canWithdraw(f.State) && slices.ContainsFunc(p.Rows, isOpen) {
		p.offerOnAll("Withdraw undelivered events…", verbWithdraw, f)
	}
}

// chooseUndelivered selects the deliveries that the command would withdraw, but only of the events
// that the list with the filter v has.
func (c *Console) chooseUndelivered(ctx context.Context, v url.Values) (selection, error) {
	f, err := parseActionFilter(v)
	if err != nil {
		return selection{}, &pageError{http.StatusBadRequest, "Invalid filter", err.Error()}
	}
	if !canWithdraw(f.State) || v.Has("id") || v.Has("error-class") {
		return selection{}, &pageError{http.StatusBadRequest, "Invalid filter", "A withdrawal takes a list of undelivered events."}
	}
	s := selection{byFilter: true, about: f.String(), command: "outbox events pass" + filterFlags(f)}
	listedParts, err := inspect.FindOldest(ctx, c.cfg.DB, f, maxActionParts+1)
	if err != nil {
		return s, err
	}
	listed := states.EventIDs(listedParts)
	if len(listed) > maxActionParts {
		return s, &pageError{
			status: http.StatusBadRequest,
			title:  "This withdrawal is too large for the console",
			text:   "More than " + words.Count(maxActionParts) + " events match. Narrow the filter, or run: " + s.command,
		}
	}

	parts, err := inspect.FindUndelivered(ctx, c.cfg.DB, f)
	var unlisted []states.Part
	for _, part := range parts {
		if _, isListed := slices.BinarySearch(listed, part.Event); isListed {
			s.parts = append(s.parts, part)
		} else {
			unlisted = append(unlisted, part)
		}
	}
	if err != nil {
		return s, err
	}
	delivered, complete, err := inspect.FindDelivered(ctx, c.cfg.DB, f, len(parts))
	if len(delivered) > 0 && f.State != states.InReplay {
		s.warning = states.Number{N: int64(len(states.EventIDs(delivered))), AtLeast: !complete}.Of("matching event") +
			" cannot be withdrawn from subscribers that already have them. The command names those, and `--state all` keeps them from replays. "
	}
	if len(unlisted) > 0 {
		s.warning += "This leaves out " + words.Quantity(int64(len(states.EventIDs(unlisted))), "matching event") +
			" that the list does not show. Such an event waits for a deploy, or another tab has it. The command below withdraws those too."
	}
	return s, err
}

func (p *confirmPage) askWithdraw(o actionObject) {
	p.Question = "Withdraw " + o.phrase() + "?"
	p.Button = "Withdraw " + words.Quantity(o.count, "event")
	p.Danger = true
	p.Lead += o.theyAre + " not delivered to the subscribers below, and later events of the same aggregate overtake " + o.them + "."
	p.Effects = []string{
		waitsForCalls,
		staysWithdrawn,
		"A delivery of a replay or resend is taken out of it, and later replays skip it.",
		"Dead letters of earlier failures and scheduled events are not affected.",
	}
	if o.subscriber == "" {
		p.Effects = append(p.Effects, "A subscriber that gets the type later does not get "+o.them+" either.")
	}
	p.askToType(o.count)
}

func (c *Console) withdraw(ctx context.Context, s submission, parts []states.Part) (next string, err error) {
	if err := s.checkTypedEvents(parts); err != nil {
		return "", err
	}
	state := states.State(s.form.Get(foundInField))
	done, err := actions.Withdraw(ctx, c.cfg.DB, parts, actions.WithdrawOptions{Order: s.order, State: state, Everyone: s.subscriber == ""})
	switch {
	case err != nil && done.Parts > done.Ended:
		interrupted := interruption(err, done.Parts)
		interrupted.text = "To undo its part, run: " + undoCommand(done.Action) + ". " + interrupted.text
		return "", interrupted
	case err != nil:
		return "", explainInterruption(err, done.Parts)
	case done.Parts == 0:
		return "", errChanged
	}
	return withdrawalLink(done, s.form), nil
}

func undoCommand(action uuid.UUID) string { return "outbox dead retry --action " + action.String() }

// withdrawalLink returns the URL of a withdrawal's result. form holds the action's parameters.
func withdrawalLink(done actions.Withdrawn, form url.Values) string {
	var running []string
	for _, call := range done.Calls[:min(len(done.Calls), 20)] {
		running = append(running, strconv.FormatInt(call.Event, 10))
	}
	return "withdrawal?" + url.Values{
		"running":   running,
		"silent":    {strconv.Itoa(len(done.Silent))},
		"action":    {done.Action.String()},
		"withdrawn": {strconv.Itoa(done.Parts - done.Ended)},
		"ended":     {strconv.Itoa(done.Ended)},
		listParam:   {listBehind(form).Encode()},
	}.Encode()
}

// showWithdrawal shows the result that [withdrawalLink] has encoded. The counts are 0 if unknown.
func (c *Console) showWithdrawal(w http.ResponseWriter, r *http.Request) error {
	v := r.URL.Query()
	action, err := uuid.Parse(v.Get("action"))
	if err != nil {
		return inspect.ErrNoAction
	}
	withdrawn, _ := strconv.ParseInt(v.Get("withdrawn"), 10, 64)
	ended, _ := strconv.ParseInt(v.Get("ended"), 10, 64)

	list := listBehind(v)
	list.Set("state", string(states.InWithdrawal))
	list.Del("error-contains") // A withdrawal can replace the error.
	p := &confirmPage{
		layout:   layout{Title: "Withdrawal", Section: "Events"},
		Question: "Withdrawal",
		Back:     "events?" + list.Encode(),
		BackText: "View the withdrawn events",
	}
	for _, text := range v["running"] {
		if id, err := strconv.ParseInt(text, 10, 64); err == nil {
			p.Warnings = append(p.Warnings, fmt.Sprintf("The call for event %d was still running. It can succeed, and blocks its aggregate.", id))
		}
	}
	if silent, _ := strconv.Atoi(v.Get("silent")); silent > 0 {
		p.Warnings = append(p.Warnings, "A worker did not respond. Its running calls can still succeed.")
	}
	if withdrawn > 0 {
		p.Question = "Withdrew " + words.Quantity(withdrawn, "delivery")
	}
	if ended > 0 {
		p.Lead = "Took " + words.Quantity(ended, "delivery") + " out of a replay or resend. "
	}
	if withdrawn > 0 || ended == 0 {
		p.Lead += "To get the withdrawn events back, select them in the tab Withdrawn, or run this command."
		p.Command = undoCommand(action)
	}
	return c.render(w, "confirm", http.StatusOK, p)
}
