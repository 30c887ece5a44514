package redact

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Secrets is a list of strings to remove from the messages of a server or library. For example, a
// 404 page often repeats the request's path.
type Secrets []string

// minSecretLen is the minimum length of a secret. Shorter strings would match by chance.
const minSecretLen = 4

var (
	// fragment matches a part of a secret that URL, JSON and HTML escaping all leave unchanged.
	fragment = regexp.MustCompile(`[\w-]+`)
	// ordinaryWord matches a fragment such as "events", which is too common in messages to hide.
	ordinaryWord = regexp.MustCompile(`^[A-Za-z][a-z]{0,7}$`)
)

// Of returns the parts of u that may be secret.
func Of(u *url.URL) Secrets {
	password, _ := u.User.Password()
	s := Secrets{}.With(u.User.Username(), password, u.Path, u.EscapedPath(), u.RawQuery, u.Fragment)
	for _, values := range u.Query() {
		s = s.With(values...)
	}
	if hostMayBeSecret(u) {
		s = s.With(u.Host, u.Hostname())
	}
	return s
}

// With returns a copy of s that also contains secrets and their fragments.
func (s Secrets) With(secrets ...string) Secrets {
	all := slices.Concat(s, secrets)
	for _, secret := range secrets {
		all = append(all, slices.DeleteFunc(fragment.FindAllString(secret, -1), ordinaryWord.MatchString)...)
	}
	all = slices.DeleteFunc(all, func(secret string) bool { return len(secret) < minSecretLen })
	// Sort the longest first, so that Hide replaces a whole secret before its fragments.
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	return all
}

// Hide returns text with [Mark] in place of each secret.
func (s Secrets) Hide(text string) string {
	for _, secret := range s {
		text = strings.ReplaceAll(text, secret, Mark)
	}
	return text
}

// HideError wraps err so that its message hides both s and the secret parts of any HTTP URL.
func (s Secrets) HideError(err error) error {
	if err == nil {
		return nil
	}
	return &hiddenError{s.Hide(Addresses(err.Error())), err}
}

type hiddenError struct {
	text  string
	cause error
}

func (e *hiddenError) Error() string { return e.text }
func (e *hiddenError) Unwrap() error { return e.cause }
