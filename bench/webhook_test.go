package bench

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"time"

	"github.com/outbox/outbox/internal/lab/measure"
	"github.com/outbox/outbox/sink"
)

// webhookRoute starts a receiver that answers after the time of a round trip.
func webhookRoute() (*measure.Route, error) {
	const senders = 64 // the default of sink.WebhookConfig.Concurrency
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the sender sees any error
		time.Sleep(2 * oneWayDelay)
		w.WriteHeader(http.StatusNoContent)
	}))
	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: receiver.URL, Source: "/bench"})
	if err != nil {
		receiver.Close()
		return nil, err
	}
	transport := &http.Transport{MaxIdleConnsPerHost: senders}
	headers, data := sample("ce-")
	header := http.Header{}
	for _, h := range headers {
		header.Set(h.Name, h.Value)
	}
	post := func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, receiver.URL, bytes.NewReader(data))
		if err != nil {
			return err
		}
		request.Header = header
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
	direct := func(ctx context.Context, messages int) error {
		var sent atomic.Int64
		failed := make(chan error, senders)
		for range senders {
			go func() {
				var err error
				for err == nil && sent.Add(1) <= int64(messages) {
					err = post(ctx)
				}
				failed <- err
			}()
		}
		return collectErrors(failed, senders)
	}
	return &measure.Route{Sink: webhook, Direct: direct, Close: func() {
		webhook.CloseIdleConnections()
		transport.CloseIdleConnections()
		receiver.Close()
	}}, nil
}
