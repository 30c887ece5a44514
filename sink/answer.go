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
	// maxAnswer is how many bytes of an answer are read. A connection can be used again only if its
	// answer was read to the end.
	maxAnswer = 64 << 10
	// answerTimeout is how long the body may take after the header. The outcome is known by then,
	// so a slow body costs the connection and not the handler's time.
	answerTimeout = time.Second
	// maxReason is how many bytes of an answer's text an error quotes.
	maxReason = 200
	// maxRetryAfter is the longest delay that a receiver can ask for.
	maxRetryAfter = 24 * time.Hour
)

// answer has the parts of a receiver's answer that decide something.
type answer struct {
	status   int
	header   http.Header
	location string // where a redirect leads, without secrets; empty: nowhere
	reason   string // the receiver's own words, on one line; empty for 2xx
}

// readAnswer reads the answer and closes it. cancel must end the request. secrets is called only
// for a refusal, which may repeat them.
func readAnswer(resp *http.Response, cancel context.CancelFunc, secrets func() redact.Secrets) answer {
	defer resp.Body.Close()
	a := answer{status: resp.StatusCode, header: resp.Header}
	if u, err := resp.Location(); err == nil && a.redirect() && a.status != http.StatusNotModified {
		a.location = redact.URL(u)
		if resp.Request != nil && u.Path == resp.Request.URL.Path+"/" {
			a.location += " with a slash at the end"
		}
	}
	if a.status == http.StatusSwitchingProtocols {
		return a // its body is the connection itself and has no end
	}
	defer time.AfterFunc(answerTimeout, cancel).Stop()
	// An error while reading changes nothing: the status is what counts.
	body := io.LimitReader(resp.Body, maxAnswer)
	if !a.accepted() {
		text, _ := io.ReadAll(body)
		a.reason = words(text, secrets())
	}
	_, _ = io.Copy(io.Discard, body)
	return a
}

func (a answer) accepted() bool { return a.status >= 200 && a.status <= 299 }

func (a answer) redirect() bool { return a.status >= 300 && a.status <= 399 }

// temporary reports whether the status asks for another attempt, so that Retry-After counts. A
// status outside 100–599 is a server error (RFC 9110, section 15).
func (a answer) temporary() bool {
	switch a.status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	default:
		return a.status < 100 || a.status >= 500
	}
}

// forSome reports whether the answer can speak of the endpoint, or of the record that the event is
// about.
func (a answer) forSome() bool {
	return a.status == http.StatusForbidden || a.status == http.StatusNotFound || a.status == http.StatusGone
}

// forAll reports whether any event would get this answer: the receiver is down, or it is set up
// wrong.
func (a answer) forAll() bool {
	switch a.status {
	case http.StatusUnauthorized, http.StatusMethodNotAllowed, http.StatusBadGateway, http.StatusGatewayTimeout:
		return true
	default:
		return a.redirect()
	}
}

// text returns the status with the receiver's words, or else with those of the standard. Advice can
// follow, so a full stop is left out.
func (a answer) text() string {
	status := strconv.Itoa(a.status)
	reason := strings.TrimRight(a.reason, ".")
	if first, rest, _ := strings.Cut(reason, " "); first == status { // "404 page not found"
		reason = rest
	}
	if reason == "" || a.redirect() && a.header.Get("Location") != "" { // the words repeat the address
		reason = http.StatusText(a.status)
	}
	return strings.TrimSpace(status + " " + reason)
}

// retryAfter reads Retry-After (RFC 9110, section 10.2.3): seconds or a date. A date is compared
// with the answer's own Date, so that the two clocks need not agree. A time that has passed is
// ignored: the receiver would get the event again at once. The RFC has no fractions, but a receiver
// that writes "2.0" wants its pause too.
func retryAfter(header http.Header, now time.Time) (time.Duration, bool) {
	value := strings.TrimSpace(header.Get("Retry-After"))
	if value == "" {
		return 0, false
	}
	var delay time.Duration
	if strings.Trim(value, "0123456789.") == "" {
		seconds, _ := strconv.ParseFloat(value, 64) // 0 if it is malformed, infinite if it is too large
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

// oneLine makes text fit for a log: valid UTF-8 on one line, without control characters, and at
// most maxReason bytes long.
func oneLine(text []byte) string {
	text = text[:min(len(text), 4*maxReason)] // white space goes first, so more is looked at than is kept
	words := strings.FieldsFunc(strings.ToValidUTF8(string(text), "\ufffd"), func(r rune) bool {
		return !unicode.IsPrint(r) || r == ' '
	})
	line := strings.Join(words, " ")
	if len(line) <= maxReason {
		return line
	}
	cut := maxReason - len("…")
	for !utf8.RuneStart(line[cut]) {
		cut--
	}
	return line[:cut] + "…"
}
