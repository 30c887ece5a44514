package event

import (
	"fmt"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonscan"
)

// Misspelt describes the mistakes in a payload that was probably meant to be an envelope. For
// {"version": 1, "dtaa": {}} it returns `"dtaa" instead of "data"`. It returns "" for a valid
// envelope, and for a payload that does not resemble one.
func Misspelt(payload []byte) string {
	var version, data []byte
	var mistakes []string
	for quoted, value := range jsonscan.Members(payload) {
		name := jsonscan.Unquote(quoted)
		meant := ""
		switch {
		case resembles(name, "version"):
			version = value
			meant = "version"
		case resembles(name, "data") && value[0] == '{':
			data = value
			meant = "data"
		case resembles(name, "metadata"):
			meant = "metadata"
		default:
			return ""
		}
		if name != meant {
			mistakes = append(mistakes, fmt.Sprintf("%q instead of %q", name, meant))
		}
	}
	_, err := ParseEnvelope(payload) // This scan comes last, since most payloads never get here.
	switch {
	case err == nil || data == nil || version == nil && len(mistakes) > 0:
		return ""
	case version == nil:
		mistakes = append(mistakes, `"version" is missing`)
	case parseVersion(version) < 1:
		mistakes = append(mistakes, `"version" is not an integer of 1 or more`)
	}
	return strings.Join(mistakes, ", ")
}

// resembles reports whether name equals wanted, ignoring case and at most one typo: a missing,
// wrong or extra letter, or two adjacent letters swapped.
func resembles(name, wanted string) bool {
	name = strings.ToLower(name)
	// Strip the common prefix and suffix, which leaves only the typo.
	for name != "" && wanted != "" && name[0] == wanted[0] {
		name = name[1:]
		wanted = wanted[1:]
	}
	for name != "" && wanted != "" && name[len(name)-1] == wanted[len(wanted)-1] {
		name = name[:len(name)-1]
		wanted = wanted[:len(wanted)-1]
	}
	if len(name) == 2 && len(wanted) == 2 {
		return name[0] == wanted[1] && name[1] == wanted[0]
	}
	return len(name) <= 1 && len(wanted) <= 1
}
