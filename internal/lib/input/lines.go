package input

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"iter"

	"golang.org/x/text/transform"
)

// Line is a non-blank line, with surrounding white space removed.
type Line struct {
	Number int // the 1-based line number, counting blank lines
	Text   []byte
}

// JSONLines iterates over the lines of a JSON Lines stream. A line ends with LF or CRLF, and may
// have at most limit bytes. An error includes the line number, and ends the iteration.
func JSONLines(r io.Reader, limit int) iter.Seq2[Line, error] {
	return func(yield func(Line, error) bool) {
		src := bufio.NewReader(transform.NewReader(r, newDecoder()))
		for number := 1; ; number++ {
			text, err := readLine(src, limit)
			if err != nil && err != io.EOF {
				yield(Line{}, fmt.Errorf("line %d: %w", number, err))
				return
			}
			text = Trim(text)
			if len(text) > 0 && !yield(Line{Number: number, Text: text}, nil) {
				return
			}
			if err == io.EOF {
				return
			}
		}
	}
}

// readLine returns the next line, and the last one together with io.EOF. A [bufio.Scanner] would
// search a long line again after each read, and would return the part of a line before an error.
func readLine(src *bufio.Reader, limit int) ([]byte, error) {
	var parts [][]byte // One growing slice would allocate several times the limit.
	for length := 0; ; {
		part, err := src.ReadSlice('\n')
		if length+len(bytes.TrimRight(part, "\r\n")) > limit {
			return nil, fmt.Errorf("is longer than the limit of %s", formatSize(limit))
		}
		if err != bufio.ErrBufferFull {
			return bytes.Join(append(parts, part), nil), err
		}
		parts = append(parts, bytes.Clone(part))
		length += len(part)
	}
}
