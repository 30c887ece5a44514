package console

import (
	"cmp"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/once"
)

// confirmPage explains an action and asks the operator to confirm it. With Progress set, it shows
// the progress of an action instead.
type confirmPage struct {
	layout
	Question, Lead string
	Warnings       []string
	Deliveries     string // the sum of Recipients
	Recipients     []recipient
	Samples        []sample
	ListTitle      string // the heading of Samples
	More, MoreHref string // the link to the events that Samples omits
	Effects        []string
	Form           url.Values // the hidden fields
	CountToType    string     // the number that the operator must type to confirm, if any
	Button         string     // the submit button's label; empty for no button
	Danger         bool
	Back, BackText string // the URL and label of the cancel link
	CLICommand     string // the equivalent CLI command
	Command        string // the command to run instead, if the console cannot perform the action
	Progress       *inspect.Progress
	Pauses         []status.ReceiverPause // those that delay the action's deliveries
}

// sample is one of the events that a page lists to illustrate an action.
type sample struct {
	states.Event
	Error string
}

// sampleOf returns e with the given subscriber's last error. If subscriber is empty, it uses the
// event's own error, or else the first error of any subscriber.
func sampleOf(e states.Event, subscriber string) sample {
	s := sample{Event: e, Error: states.WithoutMirror(e).LastError}
	for _, delivery := range e.LackedBy {
		switch subscriber {
		case "":
			s.Error = cmp.Or(s.Error, delivery.LastError)
		case delivery.Subscriber:
			s.Error = delivery.LastError
		}
	}
	return s
}

// confirm serves the confirmation page of an action. It changes nothing.
func (c *Console) confirm(w http.ResponseWriter, r *http.Request) error {
	if !c.cfg.Actions {
		return errReadOnly
	}
	v, err := actionQuery(r)
	if err != nil {
		return err
	}
	if needsNonce(r) {
		v.Set(nonceParam, uuid.NewString())
		return redirect(w, "confirm?"+v.Encode())
	}
	formID := formIDOf(v)
	id := recordedID(formID, v)
	v.Del(nonceParam)
	err = once.Check(r.Context(), c.queries(), id)
	if errors.Is(err, once.ErrRepeated) {
		return c.showRepeated(r.Context(), w, http.StatusOK, id, v)
	}
	if err != nil {
		return err
	}

	p := &confirmPage{
		layout:   layout{Now: time.Now().UTC()},
		Form:     url.Values{"do": {v.Get("do")}, "subscriber": {v.Get("subscriber")}, actionIDField: {formID.String()}},
		BackText: "Cancel",
	}
	switch inspect.Verb(v.Get("do")) {
	case inspect.VerbRetry, inspect.VerbResend, inspect.VerbPass, inspect.VerbDiscard, verbWithdraw:
		err = c.confirmEvents(r.Context(), v, p)
	case inspect.VerbPause, inspect.VerbResume:
		err = c.confirmPause(r.Context(), v, p)
	case inspect.VerbReplay:
		err = c.confirmReplay(r.Context(), v, p)
	case inspect.VerbCancel:
		err = c.confirmCancel(r.Context(), v, p)
	default:
		err = errUnknownVerb
	}
	if err != nil {
		return explainUnknownSubscriber(err)
	}
	p.Title = p.Question
	return c.render(w, "confirm", http.StatusOK, p)
}
