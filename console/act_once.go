package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/once"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// actionIDField is the form field that identifies the form: see [recordedID].
	actionIDField = "action-id"
	// nonceParam is the query parameter that identifies one visit to a confirmation page.
	nonceParam = "nonce"
)

// needsNonce reports whether r comes from a browser and has no nonce yet. A browser loads the
// confirmation again after Back, so the action's id must follow from the URL in its history. Other
// clients have no history, and may not follow a redirect.
func needsNonce(r *http.Request) bool {
	return !r.URL.Query().Has(nonceParam) && strings.Contains(r.Header.Get("Accept"), "text/html")
}

// formIDOf returns the value of [actionIDField] for a confirmation page. It depends on all
// parameters, so that a URL that was edited by hand is a new action.
func formIDOf(v url.Values) uuid.UUID {
	if !v.Has(nonceParam) {
		return uuid.New()
	}
	return uuid.NewSHA1(uuid.NameSpaceURL, []byte(v.Encode()))
}

// recordedID returns the id under which a form's action is recorded. A button or a script can set
// the verb and the subscriber in v, and each choice is another action.
func recordedID(formID uuid.UUID, v url.Values) uuid.UUID {
	return uuid.NewSHA1(formID, []byte(v.Get("do")+" "+v.Get("subscriber")))
}

// performOnce runs an action, or returns [once.ErrRepeated] if another submission of the same form
// has changed anything.
func (c *Console) performOnce(ctx context.Context, s submission) (actionResult, error) {
	if err := once.Check(ctx, c.queries(), s.actionID); err != nil {
		return actionResult{}, err
	}

	ctx, request := once.WithRequest(ctx, s.actionID)
	result, err := c.perform(ctx, s)
	if request.Claimed() {
		return result, err
	}

	// This submission has changed nothing, perhaps because a concurrent one left it nothing to do.
	checkErr := once.Check(ctx, c.queries(), s.actionID)
	if errors.Is(checkErr, once.ErrRepeated) {
		return actionResult{}, checkErr
	}
	return result, cmp.Or(err, checkErr)
}

// showRepeated tells the operator what the first submission of a form has done. Only a replay
// records its end, so the page cannot call any other action in batches complete. v holds the
// parameters of the form or of its confirmation page.
func (c *Console) showRepeated(ctx context.Context, w http.ResponseWriter, status int, id uuid.UUID, v url.Values) error {
	first, err := c.queries().RecordedAction(ctx, id)
	if err != nil {
		return err
	}
	subscriber := v.Get("subscriber")
	p := &confirmPage{
		layout:   layout{Title: "Already submitted", Now: time.Now().UTC()},
		Question: "Already submitted",
		Back:     subscriberLink(subscriber),
		BackText: "View the result",
	}
	p.Lead = "This action was submitted at " + words.Clock(first.BeganAt.Time, p.Now) + " by " + first.Operator +
		", and was not repeated. To run it again, start a new action."
	if first.Deliveries > 0 {
		p.Warnings = []string{"It has changed " + words.Quantity(first.Deliveries, "delivery") + ". " +
			"If you selected more, it is still running, or it was interrupted, or their state had changed."}
	}

	switch inspect.Verb(v.Get("do")) {
	case inspect.VerbRetry, inspect.VerbResend:
		p.Back = progressLink(id, subscriber)
	case inspect.VerbPass, verbWithdraw:
		p.Back = withdrawalLink(actions.Withdrawn{Action: id}, v)
	case inspect.VerbDiscard:
		p.Back = deadLettersLink(v)
	case inspect.VerbCancel:
		p.Back = "scheduled"
	case inspect.VerbReplay:
		if !first.ReplayEnded {
			p.Warnings = []string{"The replay may not have queued all its events: it is still running, or it was interrupted."}
		}
	}
	return c.render(w, "confirm", status, p)
}

func (c *Console) queries() *eventsdb.Queries { return eventsdb.New(pgsession.Statements(c.cfg.DB)) }
