// Package jsonscan splits a JSON object or array into its parts without decoding them. Package
// event imports it, so it needs only the standard library.
package jsonscan

import (
	"bytes"
	"encoding/json"
	"iter"
)

// Members yields each member of a JSON object: its name, with the quotes, and the raw text of its
// value, which is never empty. It yields nothing if the input is not an object, and stops at
// invalid JSON.
//
// It runs on the worker's hot path and makes a single pass. encoding/json would match names
// case-insensitively, scan every payload twice, and copy it.
func Members(object []byte) iter.Seq2[[]byte, []byte] { return MembersAround(object, nil) }

// MembersAround is [Members] for a second pass over the same slice. known is a value from the first
// pass, which is yielded without being scanned again.
func MembersAround(object, known []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		s := Scanner{text: object, known: known}
		for name := range s.Names() {
			value := s.Value()
			if len(value) == 0 || !yield(name, value) {
				return
			}
		}
	}
}

// unescapeName resolves escape sequences in a quoted name. That is rare, because PostgreSQL never
// escapes the names of an envelope.
func unescapeName(name []byte) []byte {
	if bytes.IndexByte(name, '\\') < 0 {
		return name
	}
	return []byte(`"` + Unquote(name) + `"`)
}

// Unquote decodes a JSON string. It returns "" for any other JSON value.
func Unquote(value []byte) string {
	if value[0] != '"' {
		return ""
	}
	if bytes.IndexByte(value, '\\') < 0 {
		return string(value[1 : len(value)-1])
	}
	var s string
	if err := json.Unmarshal(value, &s); err != nil {
		return ""
	}
	return s
}
