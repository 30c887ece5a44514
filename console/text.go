package console

import (
	"html/template"
	"strings"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/manual"
)

// adviceCommands are the commands and flags that Outbox's own advice puts between backticks. Advice
// also quotes users' text, such as an event type, so a pair of backticks alone does not mean code.
var adviceCommands = []string{
	"--console-actions",
	"--dry-run",
	"--state all",
	"--sink ignored=discard --sink-types ignored=TYPE",
	"outbox doctor",
	"outbox migrate notify gated",
	"outbox migrate roles",
	"outbox migrate up",
	"outbox protect",
	"outbox protect --off",
	"outbox reset-copy",
	"outbox run",
	"outbox status",
	"outbox subscriber forget " + groups.OwnPoller,
	"outbox subscriber replay",
}

// advice renders a text of Outbox's own, with its commands as code and the manual's URLs as links.
// Do not use it for a handler's error.
func advice(text string) template.HTML {
	escaped := template.HTMLEscapeString(text)
	for _, command := range adviceCommands {
		command = template.HTMLEscapeString(command)
		escaped = strings.ReplaceAll(escaped, "`"+command+"`", `<code class="inline">`+command+"</code>")
	}
	escaped = manual.Link.ReplaceAllString(escaped, `<a href="$0" rel="noreferrer">$0</a>`)
	return template.HTML(escaped)
}

var breakAfterSeparators = strings.NewReplacer(".", ".<wbr>", "/", "/<wbr>", ":", ":<wbr>", "_", "_<wbr>")

// typeName renders an event type so that it wraps between its parts. A type is never shortened,
// because any part of it can be the one that tells it from another type.
func typeName(name string) template.HTML {
	return template.HTML(breakAfterSeparators.Replace(template.HTMLEscapeString(name)))
}

// maxListedError is how many characters of an error a list shows.
const maxListedError = 300

// shortError abbreviates an error for a list. It keeps both ends, because a response begins with
// its status, and a wrapped error ends with its cause.
func shortError(text string) string {
	characters := []rune(text)
	if len(characters) <= maxListedError {
		return text
	}
	const half = maxListedError / 2
	return string(characters[:half-1]) + "…" + string(characters[len(characters)-half:])
}
