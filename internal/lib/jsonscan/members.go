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
		s := scanner{text: object, known: known}
		if !s.consume('{') {
			return
		}
		for {
			name := s.value()
			if len(name) < 2 || name[0] != '"' {
				return
			}
			if !s.consume(':') {
				return
			}
			value := s.value()
			if len(value) == 0 {
				return
			}
			if !yield(unescapeName(name), value) {
				return
			}
			if !s.consume(',') {
				return
			}
		}
	}
}

// Elements is [Members] for an array. It yields the index and the raw text of each element.
func Elements(array []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		s := scanner{text: array}
		if !s.consume('[') {
			return
		}
		for i := 0; ; i++ {
			value := s.value()
			if len(value) == 0 || !yield(i, value) {
				return
			}
			if !s.consume(',') {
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

// scanner splits valid JSON text into values without decoding them.
type scanner struct {
	text  []byte
	pos   int
	known []byte // see [MembersAround]
}

func (s *scanner) skipSpace() {
	for s.pos < len(s.text) {
		switch s.text[s.pos] {
		case ' ', '\t', '\r', '\n':
			s.pos++
		default:
			return
		}
	}
}

// consume skips white space, and then consumes c if it is the next byte. It reports whether it did.
func (s *scanner) consume(c byte) bool {
	s.skipSpace()
	if s.pos == len(s.text) || s.text[s.pos] != c {
		return false
	}
	s.pos++
	return true
}

// value consumes the next value and returns its text. The result is empty if there is no value.
func (s *scanner) value() []byte {
	s.skipSpace()
	start := s.pos
	if len(s.known) > 0 && start < len(s.text) && &s.text[start] == &s.known[0] {
		s.pos += len(s.known)
		return s.known
	}
	depth := 0
	for s.pos < len(s.text) {
		switch s.text[s.pos] {
		case '"':
			if !s.skipString() {
				return nil
			}
			if depth == 0 {
				return s.since(start)
			}
			continue
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 { // The enclosing bracket ends a number, true, false or null.
				return s.since(start)
			}
			depth--
			if depth == 0 {
				s.pos++
				return s.since(start)
			}
		case ',', ' ', '\t', '\r', '\n':
			if depth == 0 {
				return s.since(start)
			}
		}
		s.pos++
	}
	if depth > 0 {
		return nil
	}
	return s.since(start)
}

// since returns the text from start to the current position. The slice has no spare capacity, so
// appending to it cannot overwrite the rest of the payload.
func (s *scanner) since(start int) []byte {
	return s.text[start:s.pos:s.pos]
}

// skipString skips the string at the current position. It reports whether the string is terminated.
func (s *scanner) skipString() bool {
	for i := s.pos + 1; ; i++ {
		quote := bytes.IndexByte(s.text[i:], '"')
		if quote < 0 {
			return false
		}
		i += quote
		backslashes := 0
		for s.text[i-1-backslashes] == '\\' { // stops at the opening quote at the latest
			backslashes++
		}
		if backslashes%2 == 0 {
			s.pos = i + 1
			return true
		}
	}
}
