package validate

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// ExactJSON is like [JSON], but also rejects an object with a duplicate key. jsonb would
// silently keep only the last value.
func ExactJSON(text []byte) error {
	if err := JSON(text); err != nil {
		return err
	}
	var open []map[string]bool // the keys seen in each enclosing object
	var last []byte            // the last string, with its quotes
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '{':
			open = append(open, map[string]bool{})
		case '}':
			open = open[:len(open)-1]
		case '"':
			n, _ := checkString(text[i:]) // JSON has validated the string.
			last = text[i : i+n]
			i += n - 1
		case ':':
			name := unquote(last)
			names := open[len(open)-1]
			if names[name] {
				return fmt.Errorf("has a name twice in one object, at byte %d", i)
			}
			names[name] = true
		}
	}
	return nil
}

// unquote returns the text of a valid JSON string.
func unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') < 0 { // Decoding is slow, and only escapes need it.
		return string(quoted[1 : len(quoted)-1])
	}
	var text string
	_ = json.Unmarshal(quoted, &text)
	return text
}
