package words

import (
	"fmt"
	"regexp"
	"strings"
)

var plain = regexp.MustCompile(`^[A-Za-z0-9_./:@%+-]+$`)

// Shell quotes a word for a shell, if it needs that. The result is printable, so [Clean] does not
// turn it into another word.
func Shell(word string) string {
	switch {
	case plain.MatchString(word):
		return word
	case Clean(word) != word:
		return shellEscaped(word)
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// ShellArgument quotes the last argument of a command, and keeps it from being read as a flag.
func ShellArgument(text string) string {
	if strings.HasPrefix(text, "-") {
		return "-- " + Shell(text)
	}
	return Shell(text)
}

// shellEscaped writes a word in the $'…' quotes of bash, zsh and POSIX.1-2024. It escapes single
// quotes too, so that an older shell still reads one word.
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
