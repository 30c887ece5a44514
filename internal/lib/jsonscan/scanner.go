package jsonscan

import (
	"bytes"
	"iter"
)

// Scanner splits valid JSON text into values without decoding them. Nested loops over one scanner
// read each byte once, whereas nested loops over [Members] read it again at each level.
type Scanner struct {
	text  []byte
	pos   int
	known []byte // see [MembersAround]
}

// NewScanner returns a scanner at the start of text.
func NewScanner(text []byte) *Scanner { return &Scanner{text: text} }

// Rest returns the text that has not been consumed.
func (s *Scanner) Rest() []byte { return s.text[s.pos:] }

// Names consumes the next value if it is an object, and yields each member's name, with the quotes.
// The loop's body may consume the member's value, which is otherwise skipped.
func (s *Scanner) Names() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		if !s.consume('{') {
			return
		}
		for more := true; more; {
			name := s.Value()
			if len(name) < 2 || name[0] != '"' || !s.consume(':') {
				break
			}
			s.skipSpace()
			start := s.pos
			if !yield(unescapeName(name)) {
				return
			}
			more = s.endValue(start)
		}
		s.consume('}')
	}
}

// Indexes is [Scanner.Names] for the elements of an array.
func (s *Scanner) Indexes() iter.Seq[int] {
	return func(yield func(int) bool) {
		if !s.consume('[') {
			return
		}
		for i := 0; !s.consume(']'); i++ {
			start := s.pos
			if !yield(i) {
				return
			}
			if !s.endValue(start) {
				s.consume(']')
				return
			}
		}
	}
}

// endValue skips the value at start unless it has been consumed, and reports whether another
// follows.
func (s *Scanner) endValue(start int) bool {
	if s.pos == start {
		s.Value()
	}
	return s.consume(',')
}

func (s *Scanner) skipSpace() {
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
func (s *Scanner) consume(c byte) bool {
	s.skipSpace()
	if s.pos == len(s.text) || s.text[s.pos] != c {
		return false
	}
	s.pos++
	return true
}

// Value consumes the next value and returns its text. The result is empty if there is no value.
func (s *Scanner) Value() []byte {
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
func (s *Scanner) since(start int) []byte {
	return s.text[start:s.pos:s.pos]
}

// skipString skips the string at the current position. It reports whether the string is terminated.
func (s *Scanner) skipString() bool {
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
