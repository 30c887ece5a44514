package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// secretPattern matches a URL, a host with a path, user:password, key=value, or a webhook secret.
var secretPattern = regexp.MustCompile(`[@=]|://|whsec_|[\w-]\.[\w-]+/|:\d+/|\pL:[^\s\d]`)

// MayBeSecret reports whether value could contain a password or a secret.
func MayBeSecret(value string) bool { return secretPattern.MatchString(value) }

// Quote quotes user input for a message. It returns "(not shown)" if the input could contain a
// password or a secret.
func Quote(value string) string {
	if secretPattern.MatchString(strings.Replace(value, "localhost:", ":", 1)) {
		return "(not shown)"
	}
	return fmt.Sprintf("%q", value)
}

// WithoutPath removes the file name from a file error, because the user may have passed a secret in
// place of the name.
func WithoutPath(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return failed.Err
	}
	return err
}
