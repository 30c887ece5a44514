package input

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"iter"
)

// Line is a line that is not blank, without white space around it.
type Line struct {
	Number int // from 1; blank lines count
	Text   []byte
}

// JSONLines returns the lines of a stream that has a JSON value in each. A line has at most limit
// bytes. An error names its line, and ends the sequence.
func JSONLines(r io.Reader, limit int) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		from, err := decoding(r)
		if err != nil {
			yield(Line{}, err)
			return
		}
		lines := lineReader{from: from, limit: limit}
		for err == nil {
			var text []byte
			text, err = lines.next()
			if err != nil && err != io.EOF {
				yield(Line{}, fmt.Errorf("line %d: %w", lines.number, err))
			} else if text = Trim(text); len(text) > 0 && !yield(Line{lines.number, text}, nil) {
				return
			}
		}
	}
}

// lineReader cuts a stream at each LF, and at each CR outside of a JSON value. A script that wraps
// the lines of a Windows file leaves a CR inside the value.
type lineReader struct {
	from    *bufio.Reader
	limit   int
	number  int // of the last line
	afterCR bool
}

// next returns the last line with io.EOF.
func (l *lineReader) next() ([]byte, error) {
	l.number++
	if err := l.finishEnd(); err != nil {
		return nil, err
	}
	var parts [][]byte // one growing slice would take several times the limit
	var value nesting
	for length := 0; ; {
		if _, err := l.from.Peek(1); err == io.EOF {
			return bytes.Join(parts, nil), err
		} else if err != nil {
			return nil, err
		}
		part, _ := l.from.Peek(l.from.Buffered())
		end := lineEnd(part, &value)
		length += end
		if length > l.limit {
			return nil, fmt.Errorf("is longer than the limit of %s", size(l.limit))
		}
		if end < len(part) {
			l.afterCR = part[end] == '\r'
			line := bytes.Join(append(parts, part[:end]), nil)
			_, err := l.from.Discard(end + 1)
			return line, err
		}
		parts = append(parts, bytes.Clone(part))
		_, _ = l.from.Discard(end) // the part is in the buffer
	}
}

// finishEnd reads the rest of a line end that began with CR. Any number of CRs before an LF are one
// line end, so the numbers are those of `tail -n`.
func (l *lineReader) finishEnd() error {
	for blank := 0; l.afterCR; blank++ {
		c, err := l.from.ReadByte()
		if err != nil || c == '\n' {
			return err
		}
		if c != '\r' {
			l.number += blank
			return l.from.UnreadByte()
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
		value.take(c)
	}
	return len(part)
}
