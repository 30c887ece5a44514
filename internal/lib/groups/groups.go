// Package groups validates group names and builds qualified subscriber names. A group is one
// service's worker together with its replicas. The unnamed group has the empty name.
package groups

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// OwnPoller is the name of a placeholder subscriber in the unnamed group. It represents the poller
// that a service already ran before Outbox adopted its table.
const OwnPoller = "own-poller"

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,39}$`)

// CheckName returns an error if group is not a valid group name.
func CheckName(group string) error {
	if group == "" || validName.MatchString(group) {
		return nil
	}
	if strings.ContainsAny(group, ":@=") { // Do not quote it: it may be a URL with a password.
		return errors.New("invalid group name: it looks like a URL or connection string")
	}
	return fmt.Errorf("invalid group name %.60q: use up to 40 characters from a-z, 0-9, _ and -, and begin with a letter or digit", group)
}

// Describe returns a group's name for use in a sentence.
func Describe(group string) string {
	if group == "" {
		return "the unnamed group"
	}
	return "group " + group
}

// Stored returns a subscriber's name as the database stores it and operators see it. In a named
// group that is "group/subscriber".
func Stored(group, subscriber string) string {
	if group == "" || subscriber == "" {
		return subscriber
	}
	return group + "/" + subscriber
}

// Local is the inverse of [Stored].
func Local(group, stored string) string {
	if group == "" {
		return stored
	}
	return strings.TrimPrefix(stored, group+"/")
}

type key struct{}

// With returns a context that carries the group's name to its handlers.
func With(ctx context.Context, group string) context.Context {
	return context.WithValue(ctx, key{}, group)
}

// From returns the group name that [With] stored in ctx, or "".
func From(ctx context.Context) string {
	group, _ := ctx.Value(key{}).(string)
	return group
}

type registrationKey struct{}

// WithRegistration returns a handler context that carries the group's fencing token at the time of
// the fetch. See events.outbox_fence.
func WithRegistration(ctx context.Context, registration int64) context.Context {
	return context.WithValue(ctx, registrationKey{}, strconv.FormatInt(registration, 10))
}

// Registration returns the token that [WithRegistration] stored in ctx as text, or "".
func Registration(ctx context.Context) string {
	registration, _ := ctx.Value(registrationKey{}).(string)
	return registration
}
