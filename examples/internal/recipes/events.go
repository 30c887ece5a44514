// Package recipes has the code of the short recipes in docs/recipes. Copy it into your service.
package recipes

import "github.com/outbox/outbox"

// Mail is the data of both event types.
type Mail struct {
	To string `json:"to"`
}

// A password reset is urgent. A newsletter is published for all users at once.
var (
	ResetRequested = outbox.Define[Mail]("ResetRequested", "user")
	NewsletterDue  = outbox.Define[Mail]("NewsletterDue", "user")
)
