// Package values reads sizes, durations, times, booleans and lists as people type them.
//
// Errors never quote the text, which may be a misplaced secret. They continue a sentence that the
// caller begins with the text or its name: "is not true or false".
package values

import (
	"errors"
	"regexp"
	"strings"
)

// Bare removes a byte order mark, and the white space and the pair of quotes around a text. Env
// files leave those.
func Bare(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if n := len(text); n >= 2 && (text[0] == '"' || text[0] == '\'') && strings.IndexByte(text[1:], text[0]) == n-2 {
		return strings.TrimSpace(text[1 : n-1])
	}
	return text
}

// Word is [Bare] in lower case.
func Word(text string) string { return strings.ToLower(Bare(text)) }

// Bool reads true, yes, on, 1 and their opposites, in any case.
func Bool(text string) (bool, error) {
	switch Word(text) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("is not true or false")
}

// bracketed is a list as JSON and YAML write it.
var bracketed = regexp.MustCompile(`^\[([^][]*)\]$`)

// List returns the items between commas. The list may be in brackets, and the list and each item in
// quotes. Empty items stay, so that the caller can refuse them: an unset variable of a shell leaves
// one.
func List(text string) []string {
	items := strings.Split(bracketed.ReplaceAllString(Bare(text), "$1"), ",")
	for i, item := range items {
		items[i] = Bare(item)
	}
	return items
}
