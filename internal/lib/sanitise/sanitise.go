// Package sanitise makes the text of an error safe to store and to export, and keeps payloads out
// of it.
package sanitise

import (
	"strings"
	"unicode/utf8"
)

// MaxErrorBytes is the maximum length of an error text in events.outbox.last_error.
const MaxErrorBytes = 2048

// Error makes s safe to store in events.outbox.last_error. It replaces each invalid UTF-8 byte
// with U+FFFD and removes NUL bytes, because PostgreSQL rejects both (SQLSTATE 22021). It also
// truncates s to [MaxErrorBytes], at a rune boundary.
func Error(s string) string {
	if len(s) <= MaxErrorBytes && utf8.ValidString(s) && strings.IndexByte(s, 0) < 0 {
		return s // The usual text needs no copy.
	}
	var b strings.Builder
	for _, r := range s { // an invalid byte arrives as utf8.RuneError, which is U+FFFD
		if r == 0 {
			continue
		}
		if b.Len()+utf8.RuneLen(r) > MaxErrorBytes {
			break
		}
		b.WriteRune(r)
	}
	return b.String()
}
