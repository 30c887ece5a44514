package words

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var shellSafe = regexp.MustCompile(`^[A-Za-z0-9_./:@%+-]+$`)

// Shell quotes word for a shell, if necessary. The result contains only printable characters, so
// [Clean] leaves it unchanged.
func Shell(word string) string {
	switch {
	case shellSafe.MatchString(word):
		return word
	case Clean(word) != word:
		return shellEscaped(word)
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// ShellArgument quotes the last arguments of a command, and keeps them from being read as flags.
func ShellArgument(texts ...string) string {
	var quoted []string
	if slices.ContainsFunc(texts, func(text string) bool { return strings.HasPrefix(text, "-") }) {
		quoted = append(quoted, "--")
	}
	for _, text := range texts {
		quoted = append(quoted, Shell(text))
	}
	return strings.Join(quoted, " ")
}

// shellEscaped quotes word with the $'…' syntax of bash, zsh and POSIX.1-2024. It writes single
// quotes in octal too, so that an older shell still parses the result as one word.
func shellEscaped(word string) string {
	var b strings.Builder
	for _, c := range []byte(word) {
		if c < ' ' || c > '~' || c == '\'' || c == '\\' {
			fmt.Fprintf(&b, `\%03o`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return "$'" + b.String() + "'"
}
