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

// CheckPermanent returns an error if status is not allowed in [WebhookConfig].Permanent. Only a 4xx
// status that can be caused by the event itself is allowed.
func CheckPermanent(status int) error {
	switch status {
	case http.StatusUnauthorized, http.StatusProxyAuthRequired:
		// The sender's credentials are the cause.
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
	// The timing of the request is the cause.
	default:
		if status >= 400 && status <= 499 {
			return nil
		}
	}
	return fmt.Errorf("status %d cannot be permanent: only 4xx can, except 401, 407, 408, 425 and 429, which say nothing about the event", status)
}

// permanentStatuses validates and copies [WebhookConfig].Permanent. A nil slice selects the
// default: 410 Gone, 413 Content Too Large and 422 Unprocessable Content.
func permanentStatuses(given []int) ([]int, error) {
	if given == nil {
		given = []int{http.StatusGone, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity}
	}
	var errs []error
	for _, status := range given {
		errs = append(errs, CheckPermanent(status))
	}
	return slices.Clone(given), errors.Join(errs...)
}

// classify converts a response to the handler's result, which is nil for 2xx. The error's wrapper
// tells the worker whether and when to retry. Its text tells an operator what to check.
func (w *Webhook) classify(r response, now time.Time) error {
	if r.accepted() {
		return nil
	}
	err := errors.New(r.text() + w.advice(r, now))
	if slices.Contains(w.permanent, r.status) {
		if r.status == http.StatusGone {
			w.warnOfGone()
		}
		return dispatch.Permanent(err)
	}
	delay, hasRetryAfter := retryAfter(r.header, now)
	switch {
	case r.status == http.StatusTooManyRequests:
		return dispatch.Throttled(delay, err)
	case r.status == http.StatusServiceUnavailable:
		err = dispatch.Overloaded(err)
	case r.status == http.StatusProxyAuthRequired: // the receiver has not seen the event
		err = dispatch.Unavailable(err)
	case r.mayAffectSomeEvents():
		err = dispatch.PerhapsBlocked(err)
	case r.affectsAllEvents():
		err = dispatch.PerhapsUnavailable(err)
	}
	if hasRetryAfter && r.isTemporary() {
		return dispatch.RetryAfter(delay, err)
	}
	return err
}

// warnOfGone warns, once, that the status 410 creates dead letters.
func (w *Webhook) warnOfGone() {
	alreadyWarned := w.warnedOfGone.Swap(true)
	if !alreadyWarned {
		w.log.Warn().Str("sink", w.Redacted()).
			Msg("gone_makes_dead_letters: if 410 means that the endpoint is gone, let events wait with --webhook-permanent 413,422")
	}
}

// advice returns a suffix for the error text if the response suggests that the sink or the receiver
// is misconfigured, and "" otherwise.
func (w *Webhook) advice(r response, now time.Time) string {
	switch {
	case r.location != "":
		return " to " + r.location + "; redirects are not followed, so the sink must have the final address"
	case r.status == http.StatusBadRequest: // some receivers answer this to a wrong signature
		return clockSkewAdvice(r.header, now)
	case r.status == http.StatusUnauthorized, r.status == http.StatusForbidden:
		return clockSkewAdvice(r.header, now) + "; check " + w.credentialsHint
	case r.status == http.StatusNotFound, r.status == http.StatusMethodNotAllowed:
		return "; check the path of the address, and the receiver's routes"
	case r.status == http.StatusProxyAuthRequired:
		return proxyAdvice
	default:
		return ""
	}
}

const proxyAdvice = "; check the user and password in HTTP_PROXY or HTTPS_PROXY"

// checkProxyResponse returns an error that names the proxy if the proxy rejects a CONNECT request.
// The error of net/http has only the status, which looks like a response of the receiver.
func checkProxyResponse(_ context.Context, proxy *url.URL, _ *http.Request, resp *http.Response) error {
	advice := ""
	switch resp.StatusCode {
	case http.StatusOK:
		return nil
	case http.StatusProxyAuthRequired:
		advice = proxyAdvice
	}
	return fmt.Errorf("%s from the proxy %s%s", response{status: resp.StatusCode}.text(), redact.URL(proxy), advice)
}

// describeCredentials lists the kinds of credentials that the sink sends, for the advice after 401
// or 403. header holds the headers from [WebhookConfig].
func describeCredentials(keys signature.Keys, auth authorization, header http.Header) string {
	var list []string
	if len(keys) > 0 {
		list = append(list, "the webhook secret")
	}
	if auth.user != nil {
		list = append(list, "the user and password in the address")
	}
	if auth.token != nil {
		list = append(list, "the bearer token")
	}
	if len(header) > 0 {
		list = append(list, "the additional headers")
	}
	if len(list) == 0 {
		return "whether the receiver wants a signature: no webhook secret is set"
	}
	return strings.Join(list, ", and ")
}

// clockSkewAdvice describes the skew between this machine's clock and the response's Date header,
// or returns "" if it is under a minute. Skew matters because a signature expires within minutes.
func clockSkewAdvice(header http.Header, now time.Time) string {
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
