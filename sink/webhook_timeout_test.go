package sink_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/sink"
)

func TestWebhookTimeoutUndercutsTheHandlers(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		webhook, handler, subscription time.Duration
		warnings                       int
	}{
		"defaults":                   {},
		"handler's raised":           {handler: time.Minute, warnings: 1},
		"subscription's raised":      {subscription: time.Minute, warnings: 1},
		"webhook's lowered":          {webhook: time.Second, warnings: 1},
		"both raised":                {webhook: time.Minute, handler: time.Minute},
		"handler's lowered":          {handler: time.Second},
		"raised only for the others": {handler: time.Minute, subscription: 30 * time.Second},
	} {
		webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: "http://127.0.0.1/", Source: "/shop", Timeout: c.webhook})
		if err != nil {
			t.Fatal(err)
		}
		var options []dispatch.SubscribeOption
		if c.subscription > 0 {
			options = append(options, dispatch.WithTimeout(c.subscription))
		}
		for _, s := range []sink.Sink{webhook, sink.WithoutAggregateKey(webhook)} {
			var logs strings.Builder
			d, err := dispatch.New(dispatch.Config{Timeout: c.handler, Log: zerolog.New(&logs)})
			if err != nil {
				t.Fatal(err)
			}
			for _, eventType := range []string{"Paid", "Refunded"} {
				for subscriber, h := range map[string]sink.Sink{"partner": s, "other": sink.WithoutAggregateKey(sink.Discard{})} {
					if err := d.Subscribe(eventType, subscriber, h, options...); err != nil {
						t.Fatal(err)
					}
				}
			}
			if n := strings.Count(logs.String(), "webhook_timeout_shorter"); n != c.warnings {
				t.Errorf("%s, %T: %d warnings, want %d:\n%s", name, s, n, c.warnings, &logs)
			}
		}
	}
}
