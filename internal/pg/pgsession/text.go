package pgsession

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// Untranslatable reports whether err means that the database's encoding cannot represent a
// character in a statement.
func Untranslatable(err error) bool { return errtext.SQLState(err) == errtext.UntranslatableCharacter }

// Escaped escapes the non-ASCII characters of human-readable text, so that every database encoding
// can store it. For example, € becomes \u20ac.
func Escaped(text string) string {
	var b strings.Builder
	for _, r := range text {
		if r < utf8.RuneSelf {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return b.String()
}

// Escape applies [Escaped] to every element of lists, in place.
func Escape(lists ...[]string) {
	for _, texts := range lists {
		for i, text := range texts {
			texts[i] = Escaped(text)
		}
	}
}

// Unsendable reports whether a query's error could be caused by a single value that the server
// cannot send.
func Unsendable(err error) bool {
	code := errtext.SQLState(err)
	return strings.HasPrefix(code, "22") || // The value cannot be converted to UTF-8.
		strings.HasPrefix(code, "54") || // Its text exceeds 1 GB, or is nested too deeply.
		code == errtext.OutOfMemory || // It does not fit into the server's memory.
		strings.HasPrefix(code, "XX") // It is corrupt on disk.
}
