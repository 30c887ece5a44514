package event

import (
	"fmt"
	"strings"
)

// Misspelt says what is wrong with a payload that was probably meant as an envelope: {"version": 1,
// "dtaa": {}} has "dtaa" instead of "data". It returns "" for an envelope, and for a payload of
// another shape.
func Misspelt(payload []byte) string {
	if _, err := ParseEnvelope(payload); err == nil {
		return ""
	}
	var version, data []byte
	var slips []string
	for quoted, value := range members(payload) {
		name := unquote(quoted)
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
			slips = append(slips, fmt.Sprintf("%q instead of %q", name, meant))
		}
	}
	switch {
	case data == nil || version == nil && len(slips) > 0:
		return ""
	case version == nil:
		slips = append(slips, `"version" is missing`)
	case parseVersion(version) < 1:
		slips = append(slips, `"version" is not an integer of 1 or more`)
	}
	return strings.Join(slips, ", ")
}

// resembles reports whether name is the wanted one, apart from its case and one slip: a letter that
// is missing, wrong or too many, or two letters swapped.
func resembles(name, wanted string) bool {
	name = strings.ToLower(name)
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
