package sink

import (
	"bytes"
	"cmp"
	"errors"
	"html"
	"regexp"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// extractReason returns the human-readable message of a response body, on one line. That is the
// [jsonReason] of JSON, the title of an HTML page, or the start of any other text. Secrets are
// redacted before the text is truncated, so that no partial secret remains.
func extractReason(body []byte, secrets redact.Secrets) string {
	text, err := input.Decode(body)
	// UTF-16, UTF-32 and gzip have a NUL among their first four bytes. A later one is a stray byte
	// in UTF-8, which must not cost the operator the message.
	if errors.Is(err, input.ErrNUL) && len(text) >= 4 && bytes.HasPrefix(body, text) {
		text = body
	} else if err != nil {
		return "" // Neither a message nor a secret can be recognised in this encoding.
	}
	reason, isJSON := jsonReason(text)
	if !isJSON {
		reason = cmp.Or(htmlTitle(string(text)), string(text))
	}
	return oneLine([]byte(secrets.Hide(reason)))
}

var (
	pageTitle = regexp.MustCompile(`(?is)<title[^>]*>(.*?)</title>`)
	// All error pages of Express have the title "Error". The message is in a <pre> element.
	expressError = regexp.MustCompile(`(?s)<title>Error</title>.*<pre>(.*?)<`)
)

// htmlTitle returns the title of an HTML page, or "".
func htmlTitle(page string) string {
	for _, pattern := range []*regexp.Regexp{expressError, pageTitle} {
		if found := pattern.FindStringSubmatch(page); found != nil {
			return html.UnescapeString(found[1])
		}
	}
	return ""
}
