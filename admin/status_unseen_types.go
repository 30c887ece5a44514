package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/typepattern"
	"github.com/outbox/outbox/internal/lib/words"
)

// UnseenType is a subscription that matches no type of the [Catalogue]. The type is new, rare or
// misspelt.
type UnseenType struct {
	Subscriber string // the subscriber's name
	Type       string // the subscribed type or pattern
	Similar    string // a seen type with a similar name that the subscriber does not get, or ""
}

// String describes the subscription to an operator.
func (u UnseenType) String() string {
	text := fmt.Sprintf("%s subscribes to %q, which no worker has seen in the last 30 days.", u.Subscriber, u.Type)
	if u.Similar != "" {
		text += fmt.Sprintf(" Did you mean %q?", u.Similar)
	}
	return text
}

// catalogueLimit is the LIMIT of the query CatalogueTypes.
const catalogueLimit = 1000

// UnseenTypes returns the subscriptions that match no type of the [Catalogue], sorted by
// subscriber. It leaves out "*" and missing subscribers. It returns none if the catalogue has
// reached its limit of 1,000 types, and so may be incomplete.
func UnseenTypes(ctx context.Context, db DB) (unseen []UnseenType, err error) {
	defer wrapError(&err, "look for unseen event types")
	err = withRoster(ctx, db, func(r *roster) error {
		seen, err := r.q.CatalogueTypes(ctx)
		if err != nil || len(seen) >= catalogueLimit {
			return err
		}
		for _, m := range r.membersWhere(func(m *member) bool { return m.Registered && !m.missing }) {
			types, err := r.q.SubscribedTypes(ctx, m.Name)
			if err != nil {
				return err
			}
			for _, name := range types {
				pattern := typepattern.New(name)
				matches := func(t eventsdb.CatalogueTypesRow) bool { return pattern.Matches(t.EventType) }
				if name != "*" && !slices.ContainsFunc(seen, matches) {
					unseen = append(unseen, UnseenType{Subscriber: m.Name, Type: name, Similar: similarType(m.Name, name, seen)})
				}
			}
		}
		return nil
	})
	return unseen, err
}

// similarType returns the seen type that subscriber may have meant by name, or "". Apart from case,
// the two differ by at most two edits, and in less than half of name.
func similarType(subscriber, name string, seen []eventsdb.CatalogueTypesRow) (similar string) {
	allowed := min(2, (len(name)-1)/2)
	for _, t := range seen {
		if len(t.EventType) > len(name)+allowed || slices.Contains(t.Subscribers, subscriber) {
			continue
		}
		edits := words.EditDistance(strings.ToLower(name), strings.ToLower(t.EventType))
		if edits <= allowed {
			similar = t.EventType
			allowed = edits - 1
		}
	}
	return similar
}
