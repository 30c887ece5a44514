package sink

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"unicode"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/secretfile"
)

// authorization sets the header Authorization, by the user in the address or by a token. The zero
// value sets none.
type authorization struct {
	user  *url.Userinfo
	token func(context.Context) (string, error)
}

// newAuthorization returns an error if a request would have two. address is nil if it is wrong, and
// own are the headers of [WebhookConfig].
func newAuthorization(address *url.URL, token func(context.Context) (string, error), own http.Header) (authorization, error) {
	a := authorization{token: token}
	var given []string
	if address != nil && address.User != nil {
		a.user = address.User
		given = append(given, "the URL has a user")
	}
	if token != nil {
		given = append(given, "there is a token")
	}
	if own.Get("Authorization") != "" {
		given = append(given, "there is a header Authorization")
	}
	if len(given) > 1 {
		return authorization{}, errors.New(strings.Join(given, ", and ") + ": a request can have only one of them")
	}
	return a, nil
}

func (a authorization) set(req *http.Request) error {
	switch {
	case a.user != nil:
		password, _ := a.user.Password()
		req.SetBasicAuth(a.user.Username(), password)
	case a.token != nil:
		token, err := a.token(req.Context())
		if err != nil {
			return dispatch.Unavailable(fmt.Errorf("no bearer token: %w", err))
		}
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return nil
}

// TokenFile returns a function for [WebhookConfig].Token that reads the token from a file. It does
// so for each request, so that a new token works at once.
func TokenFile(name string) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		content, err := secretfile.Read(name)
		if err != nil {
			return "", err
		}
		words := strings.Fields(content)
		if len(words) != 1 || strings.ContainsFunc(content, unicode.IsControl) {
			return "", fmt.Errorf("%s must hold one token, without white space, in UTF-8", name)
		}
		return words[0], nil
	}
}
