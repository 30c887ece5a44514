// Package redact keeps the secrets of addresses out of logs and errors. Every part of an HTTP
// address but scheme and host can be one: many services put a token into the path.
package redact

import (
	"errors"
	"io/fs"
	"net/url"
	"regexp"
	"strings"
)

// Mark stands in place of a secret. It is ASCII, as an application_name must be.
const Mark = "..."

// URL returns the scheme and host of an address. [Mark] follows if there is a path.
func URL(u *url.URL) string {
	switch {
	case u.Host == "" || doubtfulHost(u):
		return u.Scheme + "://" + Mark
	case u.Path == "" || u.Path == "/":
		return u.Scheme + "://" + u.Host + u.Path
	}
	return u.Scheme + "://" + u.Host + "/" + Mark
}

// doubtfulHost reports whether the host may be a user and the beginning of a password, as in
// https://ann:12/34@example.com.
func doubtfulHost(u *url.URL) bool { return strings.Contains(u.EscapedPath(), "@") }

// httpAddress leaves out the punctuation after an address.
var httpAddress = regexp.MustCompile(`(?i)https?://[^\s"]*[^\s",:;)]`)

// Addresses applies [URL] to each http or https address in a text.
func Addresses(text string) string {
	return httpAddress.ReplaceAllStringFunc(text, func(address string) string {
		u, err := url.Parse(address)
		if err != nil {
			scheme, _, _ := strings.Cut(address, ":")
			u = &url.URL{Scheme: strings.ToLower(scheme)}
		}
		return URL(u)
	})
}

var (
	// secondAddress matches a list of addresses, but not an address that has one as its argument.
	secondAddress = regexp.MustCompile(`[,;]([\pL\pN._-]+=)?[A-Za-z]+$`)
	// cutPassword matches a password that ends the host early, by "/", "?" or "#".
	cutPassword = regexp.MustCompile(`^[^/?#]*(:/.*|#.*|\?[^=]*)@`)
)

// CheckAddress returns an error for mistakes that net/url accepts, and that would send a secret to
// the wrong server. The error does not quote the address.
func CheckAddress(address string) error {
	_, rest, _ := strings.Cut(address, "://")
	if first, _, more := strings.Cut(rest, "://"); more && secondAddress.MatchString(first) {
		return errors.New("two addresses are joined by a comma or semicolon: give each by itself")
	}
	if cutPassword.MatchString(rest) {
		return errors.New("the address has an @ after its host: percent-encode special characters in user and password")
	}
	return nil
}

// plainPath matches a name such as /run/secrets/kafka.
var plainPath = regexp.MustCompile(`^\.{0,2}/[a-z0-9/._-]*$`)

// FileError returns why a file cannot be read. It leaves out a name that does not look like a path:
// somebody may have given the secret itself.
func FileError(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && !plainPath.MatchString(failed.Path) {
		return failed.Err
	}
	return err
}
