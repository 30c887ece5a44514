package sink

import (
	"cmp"
	"encoding/json"
	"html"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/redact"
)

// extractReason returns the human-readable message of a response body, on one line. That is the
// message field of JSON, the title of an HTML page, or the start of any other text. Secrets are
// redacted before the text is truncated, so that no partial secret remains.
func extractReason(body []byte, secrets redact.Secrets) string {
	if text, err := input.Decode(body); err == nil {
		body = text
	}
	var value any
	_ = json.Unmarshal(body, &value) // value stays nil if the body is not JSON
	reason := cmp.Or(jsonMessage(value), htmlTitle(string(body)), string(body))
	return oneLine([]byte(secrets.Hide(reason)))
}

// jsonMessage returns the error message in a decoded JSON value, or "". It joins the messages of an
// array. In an object it searches the members that web frameworks and RFC 9457 use.
func jsonMessage(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case []any:
		var list []string
		for _, element := range value {
			if text := jsonMessage(element); text != "" {
				list = append(list, text)
			}
		}
		return strings.Join(list, "; ")
	case map[string]any:
		for _, name := range []string{"message", "error", "errors", "detail", "title"} {
			if text := jsonMessage(value[name]); text != "" {
				return text
			}
		}
	}
	return ""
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
