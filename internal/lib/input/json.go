package input

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/sanitise"
)

// MaxDepth is the maximum nesting depth that encoding/json accepts.
const MaxDepth = 10_000

// syntaxContext matches the end of a syntax error's text, which follows the quoted character.
var syntaxContext = regexp.MustCompile(` (after|looking for|in) [a-z :-]+$`)

// CheckJSON returns an error with the reason and position if text is not valid UTF-8 JSON. The
// error quotes no character, because text can be an event's data.
func CheckJSON(text []byte) error {
	if err := CheckUTF8(text); err != nil || json.Valid(text) {
		return err
	}
	err := json.Unmarshal(text, new(json.RawMessage))
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	at := max(0, int(syntax.Offset)-1)
	for at > 0 && !utf8.RuneStart(text[at]) { // The decoder reports the last byte of a character.
		at--
	}
	if err := CheckDepth(text[:min(at+2, len(text))], MaxDepth); err != nil {
		return err
	}
	reason := "invalid character" + syntaxContext.FindString(syntax.Error())
	if strings.HasPrefix(syntax.Error(), "unexpected end") {
		reason = "unexpected end of JSON input"
	}
	return sanitise.Redacted(position(text, at)+": "+reason, err)
}

// CheckDepth returns an error if objects and arrays are nested more than limit levels deep. It
// ignores brackets in strings.
func CheckDepth(text []byte, limit int) error {
	var depth int
	var quoted, escaped bool
	for at, c := range text {
		switch {
		case escaped:
			escaped = false
		case c == '"':
			quoted = !quoted
		case quoted:
			escaped = c == '\\'
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth--
		}
		if depth > limit {
			return fmt.Errorf("%s: the JSON is nested deeper than the limit of %d levels", position(text, at), limit)
		}
	}
	return nil
}
