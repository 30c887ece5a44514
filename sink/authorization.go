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

// authorization sets the Authorization header from the URL's user and password, or from a bearer
// token. The zero value sets no header.
type authorization struct {
	user  *url.Userinfo
	token func(context.Context) (string, error)
}

// newAuthorization returns an error if more than one setting would set the Authorization header.
// address is nil if the URL is invalid. header holds the headers from [WebhookConfig].
func newAuthorization(address *url.URL, token func(context.Context) (string, error), header http.Header) (authorization, error) {
	a := authorization{token: token}
	var given []string
	if address != nil && address.User != nil {
		a.user = address.User
		given = append(given, "the URL has a user")
	}
	if token != nil {
		given = append(given, "there is a token")
	}
	if header.Get("Authorization") != "" {
		given = append(given, "there is an Authorization header")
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

// TokenFile returns a function for [WebhookConfig].Token that reads the token from a file. The file
// is read for each request, so a rotated token takes effect immediately.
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
