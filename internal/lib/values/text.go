// Package values parses sizes, durations, times, booleans and lists as people type them.
//
// Errors never quote the text, which may be a misplaced secret. They continue a sentence that the
// caller begins with the text or its name: "is not true or false".
package values

import (
	"errors"
	"regexp"
	"strings"
)

// Bare strips a byte order mark, surrounding white space and one pair of enclosing quotes from
// text. Values from env files often contain these.
func Bare(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if n := len(text); n >= 2 && (text[0] == '"' || text[0] == '\'') && strings.IndexByte(text[1:], text[0]) == n-2 {
		return strings.TrimSpace(text[1 : n-1])
	}
	return text
}

// Word returns the result of [Bare] in lower case.
func Word(text string) string { return strings.ToLower(Bare(text)) }

// Bool parses true, yes, on, 1 and their opposites, ignoring case.
func Bool(text string) (bool, error) {
	switch Word(text) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("is not true or false")
}

// bracketed matches a list in square brackets, as in JSON and YAML.
var bracketed = regexp.MustCompile(`^\[([^][]*)\]$`)

// List splits a comma-separated list. The list may be in brackets, and both the list and its items
// may be quoted. Empty items are kept so that the caller can reject them, because they can come
// from an unset shell variable.
func List(text string) []string {
	items := strings.Split(bracketed.ReplaceAllString(Bare(text), "$1"), ",")
	for i, item := range items {
		items[i] = Bare(item)
	}
	return items
}
