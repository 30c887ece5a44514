package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// secretLike finds an address, a host with a path, user:password, and a webhook's secret.
var secretLike = regexp.MustCompile(`[@=]|://|whsec_|[\w-]\.[\w-]+/|:\d+/|\pL:[^\s\d]`)

// MayBeSecret reports whether value could contain a password or a secret.
func MayBeSecret(value string) bool { return secretLike.MatchString(value) }

// Quote quotes a text of the user, unless it could contain a password or a secret.
func Quote(value string) string {
	if secretLike.MatchString(strings.Replace(value, "localhost:", ":", 1)) {
		return "(not shown)"
	}
	return fmt.Sprintf("%q", value)
}

// WithoutPath returns why a file cannot be read. Its name is left out: somebody may have given the
// secret itself by mistake.
func WithoutPath(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return failed.Err
	}
	return err
}
