package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

// shownState is like e.State, but tells an event whose dead letters are all withdrawn from a
// failure.
func shownState(e states.Event) states.State {
	hasFailed := func(l states.Delivery) bool { return l.State == states.Dead && l.Withdrawal == nil }
	isWithdrawn := e.Withdrawal != nil || len(e.LackedBy) > 0 && !slices.ContainsFunc(e.LackedBy, hasFailed)
	if e.State == states.Dead && isWithdrawn {
		return states.InWithdrawal
	}
	return e.State
}

func withdrawnBy(w *states.Withdrawal) string { return "withdrawn by " + w.By }

// failuresFirst moves the withdrawn deliveries to the end, so that they hide no error.
func failuresFirst(all []states.Delivery) []states.Delivery {
	var others, withdrawn []states.Delivery
	for _, l := range all {
		if l.Withdrawal != nil {
			withdrawn = append(withdrawn, l)
		} else {
			others = append(others, l)
		}
	}
	return append(others, withdrawn...)
}

// staysWithdrawn is an effect of each action that withdraws deliveries.
const staysWithdrawn = "Each delivery is listed as withdrawn, and every action by filter skips it. If an operator gets it back, it arrives out of order."

// skippedByFilter returns a sentence that counts the withdrawn matches of f, or "" if there are
// none.
func (c *Console) skippedByFilter(ctx context.Context, verb inspect.Verb, f inspect.Filter) (string, error) {
	f.State = states.InWithdrawal
	n, complete, err := inspect.Count(ctx, c.cfg.DB, f, status.ProblemsAtMost)
	if err != nil || n == 0 {
		return "", err
	}
	return "The " + string(verb) + " skips " + states.Number{N: int64(n), AtLeast: !complete}.Of("withdrawn event") +
		". To " + string(verb) + " those too, select them in the tab Withdrawn.", nil
}

// withdrawnField is the number of withdrawn deliveries that a form means to send.
const withdrawnField = "withdrawn"

// warnOfWithdrawn warns if the operator has picked deliveries that are withdrawn.
func (c *Console) warnOfWithdrawn(ctx context.Context, parts []states.Part, p *confirmPage) error {
	withdrawn, err := inspect.FindWithdrawals(ctx, c.cfg.DB, parts)
	p.Form.Set(withdrawnField, strconv.Itoa(len(withdrawn)))
	if len(withdrawn) > 0 {
		p.Warnings = append(p.Warnings, "This sends "+words.Quantity(int64(len(withdrawn)), "delivery")+" that an operator has withdrawn.")
	}
	return err
}

// checkWithdrawn rejects a form if more of its parts are withdrawn than when its page was shown.
func (c *Console) checkWithdrawn(ctx context.Context, form url.Values, parts []states.Part) error {
	if !form.Has(withdrawnField) {
		return nil
	}
	known, err := strconv.Atoi(form.Get(withdrawnField))
	if err != nil {
		return errInvalidForm
	}
	withdrawn, err := inspect.FindWithdrawals(ctx, c.cfg.DB, parts)
	if len(withdrawn) > known {
		return &pageError{http.StatusConflict, errChanged.title, "An operator has withdrawn some of these deliveries. " + nothingChanged}
	}
	return err
}
