// Package groups has the names of groups and of their subscribers. A group is one worker program
// with its replicas. The unnamed group has the empty name.
package groups

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// OwnPoller is the subscriber of the unnamed group that stands for the poller of an adopted table.
const OwnPoller = "own-poller"

var validName = regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,39}$`)

// CheckName returns an error for a name that no group can have.
func CheckName(group string) error {
	if group == "" || validName.MatchString(group) {
		return nil
	}
	if strings.ContainsAny(group, ":@=") { // it may have a password
		return errors.New("an address is no name for a group")
	}
	return fmt.Errorf("%.60q is no name for a group: use up to 40 of a-z, 0-9, _ and -, and begin with a letter or digit", group)
}

// Stored returns the name by which the database and operators know a subscriber of a group.
func Stored(group, subscriber string) string {
	if group == "" || subscriber == "" {
		return subscriber
	}
	return group + "/" + subscriber
}

type key struct{}

// With returns the context for the handlers of a group.
func With(ctx context.Context, group string) context.Context {
	return context.WithValue(ctx, key{}, group)
}

// From returns the group of the handler that ctx comes from.
func From(ctx context.Context) string {
	group, _ := ctx.Value(key{}).(string)
	return group
}
