// Package replays tells a sink that an operator has asked for events once more. A broker that drops
// duplicates must take such an event, and must still drop the repeat after a crash.
package replays

import "context"

type key struct{}

// With returns the context of a handler whose events come again by the operator's action token.
func With(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, key{}, token)
}

// From returns the token of the replay or resend that brings a handler its events, or "" for an
// ordinary delivery. All attempts of one replay have the same token, as do all events of a batch.
func From(ctx context.Context) string {
	token, _ := ctx.Value(key{}).(string)
	return token
}
