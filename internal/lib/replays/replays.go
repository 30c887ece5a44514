// Package replays lets a sink recognise the events that an operator has replayed or resent. A
// deduplicating broker must accept such an event, but must still drop a redelivery after a crash.
package replays

import "context"

type key struct{}

// With returns a handler context that carries token, which identifies the operator's action.
func With(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, key{}, token)
}

// From returns the token of the replay or resend that caused a delivery, or "" for an ordinary
// delivery. All attempts of one replay have the same token, as do all events of a batch.
func From(ctx context.Context) string {
	token, _ := ctx.Value(key{}).(string)
	return token
}
