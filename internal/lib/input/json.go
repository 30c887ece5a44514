package input

import (
	"encoding/json"
	"errors"
	"fmt"
)

// MaxDepth is how deep encoding/json reads.
const MaxDepth = 10_000

// CheckJSON says why and where a text is not JSON in UTF-8.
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
	if err := CheckDepth(text[:min(at+2, len(text))], MaxDepth); err != nil {
		return err
	}
	return fmt.Errorf("%s: %w", place(text, at), err)
}

// CheckDepth refuses JSON with more than limit objects and arrays inside each other.
func CheckDepth(text []byte, limit int) error {
	var value nesting
	for at, c := range text {
		value.take(c)
		if value.depth > limit {
			return fmt.Errorf("%s: the JSON is nested deeper than the limit of %d levels", place(text, at), limit)
		}
	}
	return nil
}

// nesting follows the brackets of JSON, byte by byte.
type nesting struct {
	depth           int
	quoted, escaped bool
}

func (n *nesting) take(c byte) {
	switch {
	case n.escaped:
		n.escaped = false
	case c == '"':
		n.quoted = !n.quoted
	case n.quoted:
		n.escaped = c == '\\'
	case c == '{', c == '[':
		n.depth++
	case c == '}', c == ']':
		n.depth--
	}
}
