package inspect

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/operate/transaction"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// UnknownSubscriberError is returned for a subscriber name that is not registered.
type UnknownSubscriberError struct {
	Name  string   // the requested name
	Known []string // the names of all registered subscribers
}

// Error returns a message that lists the known subscribers. If Name is a URL that was typed by
// mistake, the message shows only its scheme, because the rest can contain secrets.
func (e *UnknownSubscriberError) Error() string {
	name := e.Name
	if scheme, _, isAddress := strings.Cut(name, "://"); isAddress {
		name = scheme + "://…"
	}
	if len(e.Known) == 0 {
		return fmt.Sprintf("there is no subscriber %q: no worker has run yet", name)
	}
	return fmt.Sprintf("there is no subscriber %q; the known ones are %s", name, strings.Join(e.Known, ", "))
}

// SubscribedTypes returns the event types and patterns that are registered for subscriber, such as
// "OrderPaid" or "Invoice*". It returns none if no worker has recorded them.
func SubscribedTypes(ctx context.Context, db transaction.DB, subscriber string) (types []string, err error) {
	defer errtext.Wrap(&err, "read the subscribed types")
	q := transaction.Queries(db)
	types, err = q.SubscribedTypes(ctx, subscriber)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, CheckSubscriberExists(ctx, q, subscriber)
	}
	return types, err
}

// CheckSubscriberExists returns an [*UnknownSubscriberError] if name is not registered.
func CheckSubscriberExists(ctx context.Context, q *eventsdb.Queries, name string) error {
	rows, err := q.Subscribers(ctx)
	if err != nil {
		return err
	}
	unknown := &UnknownSubscriberError{Name: name}
	for _, r := range rows {
		if r.Name == name {
			return nil
		}
		unknown.Known = append(unknown.Known, r.Name)
	}
	return unknown
}
