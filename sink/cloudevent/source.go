package cloudevent

import (
	"errors"
	"net/url"
	"strings"
)

// DefaultSource returns "/outbox/<database>", the CloudEvents source to use if none is configured.
func DefaultSource(database string) string {
	return "/outbox/" + url.PathEscape(database)
}

// CheckSource returns an error unless source is a URI or a path, such as
// "https://billing.example.com", "urn:example:billing" or "/outbox/billing".
func CheckSource(source string) error {
	if source == "" {
		return errors.New("source is empty; CloudEvents needs a URI or a path such as /outbox/billing")
	}
	// net/url accepts characters that RFC 3986 allows only in escaped form.
	notAllowed := func(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"<>\\^`{|}", r) }
	if _, err := url.Parse(source); err != nil || strings.ContainsFunc(source, notAllowed) {
		return errors.New("source is not a URI or a path (RFC 3986); escape other characters, for instance a space as %20")
	}
	return nil
}
