package handlerctx

import "context"

type replayKey struct{}

// WithReplay returns a handler context that carries token, which identifies the operator's action.
func WithReplay(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, replayKey{}, token)
}

// Replay returns the token of the replay or resend that caused a delivery, or "" for an ordinary
// delivery. All attempts of one replay have the same token, as do all events of a batch.
//
// A sink needs it because a deduplicating broker must accept a replayed event, but must still drop
// a redelivery after a crash.
func Replay(ctx context.Context) string {
	token, _ := ctx.Value(replayKey{}).(string)
	return token
}
