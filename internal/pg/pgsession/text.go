package pgsession

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// Untranslatable reports whether the database's encoding lacks a character of a statement.
func Untranslatable(err error) bool { return errtext.SQLState(err) == "22P05" }

// Escaped returns a text for people so that every encoding can store it: € becomes \u20ac.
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

// Escape replaces each text of some lists by [Escaped].
func Escape(lists ...[]string) {
	for _, texts := range lists {
		for i, text := range texts {
			texts[i] = Escaped(text)
		}
	}
}

// Unsendable reports whether one value can cause an error of a query: it has no form in UTF-8
// (class 22), its text is over 1 GB or nested too deeply (54), it does not fit the server's memory
// (53200), or it is damaged on disk (XX).
func Unsendable(err error) bool {
	code := errtext.SQLState(err)
	return slices.ContainsFunc([]string{"22", "54", "53200", "XX"}, func(class string) bool { return strings.HasPrefix(code, class) })
}
