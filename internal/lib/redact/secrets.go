package redact

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Secrets are texts to take out of the words of a server or a library. A page for 404, for example,
// often repeats the path.
type Secrets []string

// shortest is the length of the shortest secret. Shorter texts occur by chance.
const shortest = 4

var (
	// piece is a part of a secret that no escaping for URLs, JSON or HTML changes.
	piece = regexp.MustCompile(`[\w-]+`)
	// word is a piece such as "events", which a message needs for itself.
	word = regexp.MustCompile(`^[A-Za-z][a-z]{0,7}$`)
)

// Of returns the secrets of an address.
func Of(u *url.URL) Secrets {
	password, _ := u.User.Password()
	s := Secrets{}.With(u.User.Username(), password, u.Path, u.EscapedPath(), u.RawQuery, u.Fragment)
	for _, values := range u.Query() {
		s = s.With(values...)
	}
	if doubtfulHost(u) {
		s = s.With(u.Host, u.Hostname())
	}
	return s
}

// With returns s with further secrets, and with their pieces. It does not change s.
func (s Secrets) With(secrets ...string) Secrets {
	all := slices.Concat(s, secrets)
	for _, secret := range secrets {
		all = append(all, slices.DeleteFunc(piece.FindAllString(secret, -1), word.MatchString)...)
	}
	all = slices.DeleteFunc(all, func(secret string) bool { return len(secret) < shortest })
	slices.SortFunc(all, func(a, b string) int { return cmp.Compare(len(b), len(a)) }) // the whole before its pieces
	return all
}

// Hide returns text with [Mark] in place of each secret.
func (s Secrets) Hide(text string) string {
	for _, secret := range s {
		text = strings.ReplaceAll(text, secret, Mark)
	}
	return text
}

// HideError returns err with a text that has no secrets, of s or of any HTTP address.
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
