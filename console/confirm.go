package console

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/outbox/outbox/admin"
)

// confirmPage answers: what exactly will this do?
type confirmPage struct {
	frame
	Question, Lead string
	Warnings       []string
	Samples        []sample
	ListTitle      string
	More, MoreHref string
	Effects        []string
	Form           url.Values // the hidden fields
	Type           string     // to be typed
	Button         string
	Danger         bool
	Back, BackText string
	Terminal       string // the same action as a command
	Command        string // to run instead, if the console cannot do it
	Progress       *admin.Progress
}

// sample is one of the events of an action.
type sample struct {
	ID                int64
	Type, Href, Error string
}

// sampleOf shows an event with the error of a subscriber. If subscriber is empty, it shows the
// event's own error, or else that of the first subscriber that has one.
func sampleOf(e admin.Event, subscriber string) sample {
	s := sample{ID: e.ID, Type: e.EventType, Href: eventLink(e.ID), Error: e.LastError}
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

// confirm asks before an action. It changes nothing.
func (c *Console) confirm(w http.ResponseWriter, r *http.Request) error {
	if !c.cfg.Actions {
		return errReadOnly
	}
	v := r.URL.Query()
	err := checkText(v)
	if err != nil {
		return err
	}
	p := &confirmPage{
		frame:    frame{Now: time.Now().UTC()},
		Form:     url.Values{"do": {v.Get("do")}, "subscriber": {v.Get("subscriber")}},
		BackText: "Cancel",
	}
	switch admin.Verb(v.Get("do")) {
	case admin.VerbRetry, admin.VerbResend, admin.VerbPass, admin.VerbDiscard:
		err = c.confirmEvents(r.Context(), v, p)
	case admin.VerbPause, admin.VerbResume:
		err = c.confirmPause(r.Context(), v, p)
	case admin.VerbReplay:
		err = c.confirmReplay(r.Context(), v, p)
	case admin.VerbCancel:
		err = c.confirmCancel(r.Context(), v, p)
	default:
		err = errUnknownVerb
	}
	if err != nil {
		return unknownSubscriber(err)
	}
	p.Title = p.Question
	return c.render(w, "confirm", http.StatusOK, p)
}

// without returns a copy of v without one parameter.
func without(v url.Values, name string) url.Values {
	rest := maps.Clone(v)
	rest.Del(name)
	return rest
}
