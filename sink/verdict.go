package sink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/signature"
)

// DefaultWebhookPermanent returns the default of [WebhookConfig.Permanent]: 410 Gone, 413 Content
// Too Large and 422 Unprocessable Content.
func DefaultWebhookPermanent() []int {
	return []int{http.StatusGone, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity}
}

// CheckPermanent returns an error for a status that cannot be in [WebhookConfig].Permanent, because
// it does not speak of the event.
func CheckPermanent(status int) error {
	switch status {
	case http.StatusUnauthorized, http.StatusProxyAuthRequired: // the sender
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests: // the moment
	default:
		if status >= 400 && status <= 499 {
			return nil
		}
	}
	return fmt.Errorf("status %d cannot be permanent: only 4xx can, except 401, 407, 408, 425 and 429, which say nothing about the event", status)
}

// permanentStatuses returns the statuses of [WebhookConfig].Permanent, or everything that is wrong
// with them.
func permanentStatuses(given []int) ([]int, error) {
	if given == nil {
		given = DefaultWebhookPermanent()
	}
	var errs []error
	for _, status := range given {
		errs = append(errs, CheckPermanent(status))
	}
	return slices.Clone(given), errors.Join(errs...)
}

// judge returns nil if the event was accepted. Else its error says whether and when to try again,
// and what an operator should check.
func (w *Webhook) judge(a answer, now time.Time) error {
	if a.accepted() {
		return nil
	}
	err := errors.New(a.text() + w.advice(a, now))
	if slices.Contains(w.permanent, a.status) {
		if a.status == http.StatusGone && !w.toldOfGone.Swap(true) {
			w.log.Warn().Str("sink", w.Redacted()).
				Msg("gone_makes_dead_letters: if 410 means that the endpoint is gone, let events wait with --webhook-permanent 413,422")
		}
		return dispatch.Permanent(err)
	}
	delay, asked := retryAfter(a.header, now)
	switch {
	case a.status == http.StatusTooManyRequests:
		return dispatch.Throttled(delay, err)
	case a.status == http.StatusServiceUnavailable:
		err = dispatch.Overloaded(err)
	case a.status == http.StatusProxyAuthRequired: // the receiver has not seen the event
		err = dispatch.Unavailable(err)
	case a.forSome():
		err = dispatch.PerhapsBlocked(err)
	case a.forAll():
		err = dispatch.PerhapsUnavailable(err)
	}
	if asked && a.temporary() {
		return dispatch.RetryAfter(delay, err)
	}
	return err
}

// advice says what to check if the answer points to the set-up of the sink or the receiver.
func (w *Webhook) advice(a answer, now time.Time) string {
	switch {
	case a.location != "":
		return " to " + a.location + "; redirects are not followed, so the sink must have the final address"
	case a.status == http.StatusBadRequest: // some receivers answer this to a wrong signature
		return clocks(a.header, now)
	case a.status == http.StatusUnauthorized, a.status == http.StatusForbidden:
		return clocks(a.header, now) + "; check " + w.credentials
	case a.status == http.StatusNotFound, a.status == http.StatusMethodNotAllowed:
		return "; check the path of the address, and the receiver's routes"
	case a.status == http.StatusProxyAuthRequired:
		return checkProxy
	default:
		return ""
	}
}

const checkProxy = "; check the user and password in HTTP_PROXY or HTTPS_PROXY"

// proxyRefusal is the error if a proxy opens no connection to an https address. Without it the
// error would be the proxy's status alone, as if the receiver had answered.
func proxyRefusal(_ context.Context, proxy *url.URL, _ *http.Request, resp *http.Response) error {
	advice := ""
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusProxyAuthRequired:
		advice = checkProxy
	}
	return fmt.Errorf("%s from the proxy %s%s", answer{status: resp.StatusCode}.text(), redact.URL(proxy), advice)
}

// credentials names what the sink identifies itself with. own are the headers of [WebhookConfig].
func credentials(s signature.Keys, auth authorization, own http.Header) string {
	var list []string
	if len(s) > 0 {
		list = append(list, "the webhook secret")
	}
	if auth.user != nil {
		list = append(list, "the user and password in the address")
	}
	if auth.token != nil {
		list = append(list, "the bearer token")
	}
	if len(own) > 0 {
		list = append(list, "the additional headers")
	}
	if len(list) == 0 {
		return "whether the receiver wants a signature: no webhook secret is set"
	}
	return strings.Join(list, ", and ")
}

// clocks says how far the receiver's clock is from this machine's, if that is a minute or more. A
// signature is valid for a few minutes.
func clocks(header http.Header, now time.Time) string {
	date, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		return ""
	}
	side := "ahead of"
	ahead := now.Sub(date)
	if ahead < 0 {
		side = "behind"
		ahead = -ahead
	}
	if ahead < time.Minute {
		return ""
	}
	return fmt.Sprintf("; the clocks differ: this machine's is about %.0f min %s the receiver's", ahead.Minutes(), side)
}
