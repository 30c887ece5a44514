package words

// Flag returns " --name value", to be appended to a command line. It quotes value with [Shell], and
// returns "" if value is empty.
func Flag(name, value string) string {
	if value == "" {
		return ""
	}
	return " --" + name + " " + Shell(value)
}
