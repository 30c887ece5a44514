package sink

import (
	"context"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/redact"
)

const (
	// maxResponseBytes limits how much of a response body is read. The body is read even after a
	// success, because only a connection with a drained body can be reused.
	maxResponseBytes = 64 << 10
	// responseBodyTimeout limits the wait for the body after the header has arrived. The outcome is
	// known by then, so it is better to lose the connection than to delay the handler.
	responseBodyTimeout = time.Second
	// maxReasonBytes limits the text from a response body that an error quotes.
	maxReasonBytes = 200
	// maxRetryAfter is the longest delay that a receiver can ask for.
	maxRetryAfter = 24 * time.Hour
)

// response holds the parts of an HTTP response that determine the outcome and the error text.
type response struct {
	status   int
	header   http.Header
	location string // the redacted target of a redirect, or ""
	reason   string // the message from the body, on one line; empty for 2xx
}

// readResponse reads and closes resp. cancel must abort the request. secrets returns the values to
// redact, since an error response may echo them. It is not called for 2xx.
func readResponse(resp *http.Response, cancel context.CancelFunc, secrets func() redact.Secrets) response {
	defer resp.Body.Close()
	r := response{status: resp.StatusCode, header: resp.Header}
	if u, err := resp.Location(); err == nil && r.isRedirect() && r.status != http.StatusNotModified {
		r.location = redact.URL(u)
		if resp.Request != nil && u.Path == resp.Request.URL.Path+"/" {
			r.location += " with a slash at the end"
		}
	}
	if r.status == http.StatusSwitchingProtocols {
		return r // its body is the connection itself and has no end
	}

	timer := time.AfterFunc(responseBodyTimeout, cancel)
	defer timer.Stop()
	// Read errors are ignored, because only the status determines the outcome.
	body := io.LimitReader(resp.Body, maxResponseBytes)
	if !r.accepted() {
		text, _ := io.ReadAll(body)
		r.reason = extractReason(text, secrets())
	}
	_, _ = io.Copy(io.Discard, body)
	return r
}

func (r response) accepted() bool { return r.status >= 200 && r.status <= 299 }

func (r response) isRedirect() bool { return r.status >= 300 && r.status <= 399 }

// isTemporary reports whether the status invites a retry, in which case Retry-After is honoured. A
// status outside 100–599 counts as a server error (RFC 9110, section 15).
func (r response) isTemporary() bool {
	switch r.status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	default:
		return r.status < 100 || r.status >= 500
	}
}

// mayAffectSomeEvents reports whether the status is ambiguous. It can refer to the whole endpoint,
// or only to the record that this event is about.
func (r response) mayAffectSomeEvents() bool {
	return r.status == http.StatusForbidden || r.status == http.StatusNotFound || r.status == http.StatusGone
}

// affectsAllEvents reports whether any event would probably get this status, because the receiver
// is down or misconfigured.
func (r response) affectsAllEvents() bool {
	switch r.status {
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusBadGateway, http.StatusGatewayTimeout:
		return true
	case http.StatusFound, http.StatusSeeOther:
		// A form handler or a script host answers like this after it has done the work. Attempts
		// that do not count would repeat that work without end.
		return false
	default:
		return r.isRedirect()
	}
}

// text returns the status code and the receiver's message, or the standard status text if there is
// no message. It drops a final full stop, because advice may be appended.
func (r response) text() string {
	status := strconv.Itoa(r.status)
	reason := strings.TrimRight(r.reason, ".")
	if first, rest, _ := strings.Cut(reason, " "); first == status { // "404 page not found"
		reason = rest
	}
	// The body of a redirect only repeats its target.
	if reason == "" || r.isRedirect() && r.header.Get("Location") != "" {
		reason = http.StatusText(r.status)
	}
	return strings.TrimSpace(status + " " + reason)
}

// retryAfter parses the Retry-After header, which holds seconds or a date (RFC 9110, section
// 10.2.3), and reports whether it asks for a delay.
//
// A date is compared with the response's Date header, so that clock skew does not matter. A date in
// the past is ignored, since it would cause an immediate retry. Fractional seconds such as "2.0"
// are accepted, although the RFC does not allow them.
func retryAfter(header http.Header, now time.Time) (time.Duration, bool) {
	value := strings.TrimSpace(header.Get("Retry-After"))
	if value == "" {
		return 0, false
	}
	var delay time.Duration
	if strings.Trim(value, "0123456789.") == "" {
		seconds, _ := strconv.ParseFloat(value, 64) // 0 if malformed, +Inf if too large
		delay = time.Duration(min(math.Ceil(seconds), maxRetryAfter.Seconds())) * time.Second
	} else {
		at, err := http.ParseTime(value)
		if err != nil {
			return 0, false
		}
		if date, err := http.ParseTime(header.Get("Date")); err == nil {
			now = date
		}
		delay = min(at.Sub(now), maxRetryAfter)
	}
	return delay, delay > 0
}

// oneLine sanitises text for a log. The result is one line of valid UTF-8 without control
// characters, and at most maxReasonBytes long.
func oneLine(text []byte) string {
	// Start with more than the limit, because collapsing white space shortens the text.
	text = text[:min(len(text), 4*maxReasonBytes)]
	words := strings.FieldsFunc(strings.ToValidUTF8(string(text), "\ufffd"), func(r rune) bool {
		return !unicode.IsPrint(r) || r == ' '
	})
	line := strings.Join(words, " ")
	if len(line) <= maxReasonBytes {
		return line
	}
	cut := maxReasonBytes - len("…")
	for !utf8.RuneStart(line[cut]) {
		cut--
	}
	return line[:cut] + "…"
}
