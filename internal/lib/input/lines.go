package input

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"iter"
)

// Line is a non-blank line, with surrounding white space removed.
type Line struct {
	Number int // the 1-based line number, counting blank lines
	Text   []byte
}

// JSONLines iterates over the lines of a JSON Lines stream. A line may have at most limit bytes. An
// error includes the line number, and ends the iteration.
func JSONLines(r io.Reader, limit int) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		src, err := newDecodingReader(r)
		if err != nil {
			yield(Line{}, err)
			return
		}
		lines := lineReader{src: src, limit: limit}
		for err == nil {
			var text []byte
			text, err = lines.next()
			if err != nil && err != io.EOF {
				yield(Line{}, fmt.Errorf("line %d: %w", lines.number, err))
				return
			}
			text = Trim(text)
			if len(text) == 0 {
				continue
			}
			if !yield(Line{Number: lines.number, Text: text}, nil) {
				return
			}
		}
	}
}

// lineReader splits a stream at each LF, and at each CR outside a JSON object or array. A CR inside
// an object or array does not end the line: a script that wraps each line of a CRLF file in JSON
// leaves the CR before the closing bracket.
type lineReader struct {
	src     *bufio.Reader
	limit   int
	number  int  // the number of the most recent line
	afterCR bool // true if that line ended with CR
}

// next returns the next line. It returns the final line together with io.EOF.
func (l *lineReader) next() ([]byte, error) {
	l.number++
	if err := l.skipLineEnding(); err != nil {
		return nil, err
	}
	var parts [][]byte // One growing slice would allocate several times the limit.
	var value nesting
	for length := 0; ; {
		if _, err := l.src.Peek(1); err == io.EOF {
			return bytes.Join(parts, nil), err
		} else if err != nil {
			return nil, err
		}
		part, _ := l.src.Peek(l.src.Buffered())
		end := lineEnd(part, &value)
		length += end
		if length > l.limit {
			return nil, fmt.Errorf("is longer than the limit of %s", formatSize(l.limit))
		}
		if end < len(part) {
			l.afterCR = part[end] == '\r'
			line := bytes.Join(append(parts, part[:end]), nil)
			_, err := l.src.Discard(end + 1)
			return line, err
		}
		parts = append(parts, bytes.Clone(part))
		_, _ = l.src.Discard(end) // This cannot fail, because the bytes are buffered.
	}
}

// skipLineEnding consumes the rest of a line ending that began with CR. Any number of CRs before an
// LF count as one line ending, so that line numbers match those of `tail -n`.
func (l *lineReader) skipLineEnding() error {
	for blank := 0; l.afterCR; blank++ {
		c, err := l.src.ReadByte()
		if err != nil || c == '\n' {
			return err
		}
		if c != '\r' {
			l.number += blank
			return l.src.UnreadByte()
		}
	}
	return nil
}

// lineEnd returns the index of the line end, or len(part).
func lineEnd(part []byte, value *nesting) int {
	for i, c := range part {
		if c == '\n' || c == '\r' && value.depth <= 0 {
			return i
		}
		value.feed(c)
	}
	return len(part)
}
