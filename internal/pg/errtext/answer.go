package errtext

import "regexp"

// broker is how the errors of brokers begin: with what was tried, and the address. The name of a
// subscriber can come before it.
var broker = regexp.MustCompile(`^(\S+: )??(?:produce|publish|add|connect) to \S+: `)

// Answer returns the last error of an event without the address of the broker, so that it begins
// with what went wrong. Lists have little room, and the address is the same in every line.
func Answer(lastError string) string { return broker.ReplaceAllString(lastError, "$1") }
