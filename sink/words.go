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

// words returns what the body of an answer says to people, on one line: the message in JSON, the
// title of a page, or the beginning of any other text. Secrets go before the text is cut.
func words(body []byte, secrets redact.Secrets) string {
	if text, err := input.Decode(body); err == nil {
		body = text
	}
	var value any
	_ = json.Unmarshal(body, &value) // else it is no JSON, and value stays nil
	return oneLine([]byte(secrets.Hide(cmp.Or(message(value), title(string(body)), string(body)))))
}

// message returns a text, those of a list, or that of the first member where frameworks and RFC
// 9457 put one. Without any it returns "".
func message(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case []any:
		var list []string
		for _, element := range value {
			if text := message(element); text != "" {
				list = append(list, text)
			}
		}
		return strings.Join(list, "; ")
	case map[string]any:
		for _, name := range []string{"message", "error", "errors", "detail", "title"} {
			if text := message(value[name]); text != "" {
				return text
			}
		}
	}
	return ""
}

var (
	pageTitle = regexp.MustCompile(`(?is)<title[^>]*>(.*?)</title>`)
	// Express calls all its error pages "Error", and says more in the body.
	expressError = regexp.MustCompile(`(?s)<title>Error</title>.*<pre>(.*?)<`)
)

// title returns the title of an HTML page, or "".
func title(page string) string {
	for _, pattern := range []*regexp.Regexp{expressError, pageTitle} {
		if found := pattern.FindStringSubmatch(page); found != nil {
			return html.UnescapeString(found[1])
		}
	}
	return ""
}
