// Package redact keeps the secrets in URLs out of logs and errors. It treats every part of an HTTP
// URL except the scheme and host as secret, because many services put a token in the path.
package redact

import (
	"errors"
	"io/fs"
	"net/url"
	"regexp"
	"strings"
)

// Mark replaces a secret. It is ASCII, so that it is valid in an application_name.
const Mark = "..."

// URL returns the scheme and host of u, followed by [Mark] if u has a path.
func URL(u *url.URL) string {
	switch {
	case u.Host == "" || hostMayBeSecret(u):
		return u.Scheme + "://" + Mark
	case u.Path == "" || u.Path == "/":
		return u.Scheme + "://" + u.Host + u.Path
	}
	return u.Scheme + "://" + u.Host + "/" + Mark
}

// hostMayBeSecret reports whether the parsed host may really be a user name and the start of a
// password, as in https://ann:12/34@example.com.
func hostMayBeSecret(u *url.URL) bool { return strings.Contains(u.EscapedPath(), "@") }

// httpAddress matches an HTTP or HTTPS URL, without trailing punctuation.
var httpAddress = regexp.MustCompile(`(?i)https?://[^\s"]*[^\s",:;)]`)

// Addresses applies [URL] to each HTTP or HTTPS URL in text.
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
	// secondAddress matches the text before a second "://" in a list of URLs. It does not match if
	// the second URL is only a parameter of the first.
	secondAddress = regexp.MustCompile(`[,;]([\pL\pN._-]+=)?[A-Za-z]+$`)
	// unescapedPassword matches a password whose "/", "?" or "#" ends the URL's authority early.
	unescapedPassword = regexp.MustCompile(`^[^/?#]*(:/.*|#.*|\?[^=]*)@`)
)

// CheckAddress returns an error for mistakes that net/url accepts, and that would send a secret to
// the wrong server. The error does not quote the address.
func CheckAddress(address string) error {
	_, rest, _ := strings.Cut(address, "://")
	if first, _, more := strings.Cut(rest, "://"); more && secondAddress.MatchString(first) {
		return errors.New("two addresses are joined by a comma or semicolon: give each by itself")
	}
	if unescapedPassword.MatchString(rest) {
		return errors.New("the address has an @ after its host: percent-encode special characters in user and password")
	}
	return nil
}

// plainPath matches a name such as /run/secrets/kafka.
var plainPath = regexp.MustCompile(`^\.{0,2}/[a-z0-9/._-]*$`)

// FileError removes the file name from err unless the name looks like a path. The user may have
// given the secret itself instead of the name of its file.
func FileError(err error) error {
	if failed, ok := errors.AsType[*fs.PathError](err); ok && !plainPath.MatchString(failed.Path) {
		return failed.Err
	}
	return err
}
