package recipes

import (
	"context"
	"errors"

	"github.com/outbox/outbox"
)

// subscribeMail gives urgent mail and newsletters a subscriber each.
func subscribeMail(worker *outbox.Worker, send func(context.Context, *outbox.Event, Mail) error) error {
	return errors.Join(
		ResetRequested.Subscribe(worker, "resets", send),
		NewsletterDue.Subscribe(worker, "newsletters", send, outbox.WithConcurrency(2)),
	)
}
