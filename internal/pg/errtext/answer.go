package errtext

import "regexp"

// brokerPrefix matches the start of a broker sink's error: an optional subscriber name, the failed
// operation, and the broker's address.
var brokerPrefix = regexp.MustCompile(`^(\S+: )??(?:produce|publish|add|connect) to \S+: `)

// WithoutBrokerAddress removes the operation and the broker's address from an event's last error,
// so that the text begins with the cause. Lists are narrow, and the address is the same on every
// line.
func WithoutBrokerAddress(lastError string) string {
	return brokerPrefix.ReplaceAllString(lastError, "$1")
}
