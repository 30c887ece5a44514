package screen

import (
	"bufio"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// indentedLevels is the deepest level that is indented. Without a limit, the size of the output
// would grow with the square of the nesting depth.
const indentedLevels = 32

var indentation = "\n" + strings.Repeat("  ", indentedLevels)

// WriteJSON indents text, which must be valid JSON, like [encoding/json.Indent] but at any depth,
// and appends a newline. Values nested deeper than 32 levels stay on one line. Unprintable
// characters are escaped, so that a terminal cannot interpret them.
func WriteJSON(to io.Writer, text []byte) error {
	w := bufio.NewWriter(to) // Flush returns the first error
	depth := 0
	last := byte(0)
	for len(text) > 0 {
		c := text[0]
		text = text[1:]
		if c <= ' ' {
			continue
		}
		opened := last == '{' || last == '['
		closes := c == '}' || c == ']'
		indented := depth <= indentedLevels
		if closes {
			depth = max(0, depth-1)
		}
		if indented && (opened != closes || last == ',') {
			w.WriteString(indentation[:1+2*depth])
		}
		w.WriteByte(c)
		last = c
		switch c {
		case '{', '[':
			depth++
		case ':':
			w.WriteByte(' ')
		case '"':
			text = finishString(w, text)
		}
	}
	w.WriteByte('\n')
	return w.Flush()
}

// finishString writes a string up to its closing quote, and returns the text after that.
func finishString(w *bufio.Writer, text []byte) []byte {
	for escaped := false; len(text) > 0; {
		r, size := utf8.DecodeRune(text)
		text = text[size:]
		if unicode.IsPrint(r) {
			w.WriteRune(r)
		} else {
			for _, unit := range utf16.AppendRune(nil, r) {
				fmt.Fprintf(w, `\u%04x`, unit)
			}
		}
		if r == '"' && !escaped {
			break
		}
		escaped = r == '\\' && !escaped
	}
	return text
}
