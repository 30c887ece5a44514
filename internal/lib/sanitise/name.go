package sanitise

import "regexp"

// Hidden stands for a name that could be data, such as the key of a map.
const Hidden = "*"

// fieldName matches words with at most one number, of one or two digits. That rules out
// addresses, dates and ids.
var fieldName = regexp.MustCompile(`^[A-Za-z_$@][A-Za-z_-]*([0-9]{1,2}[A-Za-z_-]*)?$`)

// FieldName returns the name of a JSON member if it looks like a field's name, and otherwise
// [Hidden]. A word can still be a map's key, so use it only for an object that has known fields.
func FieldName(name string) string {
	const maxBytes = 40
	if len(name) > maxBytes || !fieldName.MatchString(name) {
		return Hidden
	}
	return name
}
