package sink_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/sink"
)

// silentTransport never responds.
type silentTransport struct{}

func (silentTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestWebhookTimeoutDefaultsToTheHandlers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ webhook, handler, want time.Duration }{
		"neither is set":      {want: 30 * time.Second},
		"a long handler's":    {handler: time.Hour, want: time.Hour},
		"a short handler's":   {handler: time.Second, want: time.Second},
		"only the webhook's":  {webhook: time.Hour, want: time.Hour},
		"a shorter webhook's": {webhook: time.Minute, handler: time.Hour, want: time.Minute},
		"a longer webhook's":  {webhook: time.Hour, handler: time.Minute, want: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: "http://127.0.0.1/", Timeout: c.webhook, Transport: silentTransport{}})
			expect.NoError(t, err)
			ctx := t.Context()
			if c.handler > 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, c.handler)
				defer cancel()
			}
			began := time.Now()
			expect.Error(t, webhook.Handle(ctx, new(event.Event)), "no answer")
			expect.Equal(t, "timeout with "+name, time.Since(began), c.want)
		})
	}
}
