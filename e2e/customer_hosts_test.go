package e2e_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// TestHostPerCustomer follows "A host per customer" in docs/failures.md. Each call to a dead host
// uses an attempt, and is followed by the next retry delay. Another customer's events are delivered
// meanwhile.
func TestHostPerCustomer(t *testing.T) {
	t.Parallel()
	t.Run("refuses", func(t *testing.T) {
		t.Parallel()
		testHostPerCustomer(t, customerHost{refusingURL(t), waitTimeout}, "refused")
	})
	t.Run("hangs", func(t *testing.T) {
		t.Parallel()
		host := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		t.Cleanup(host.Close)
		testHostPerCustomer(t, customerHost{host.URL, 50 * time.Millisecond}, "deadline exceeded|timeout")
	})
}

func testHostPerCustomer(t *testing.T, dead customerHost, errorPattern string) {
	// There are more events than concurrent calls, and than the failures that open a breaker.
	const events = 100
	const attempts = 3
	db := pgtest.Database(t)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(server.Close)
	healthy := customerHost{server.URL, waitTimeout}
	var deadCalls atomic.Int64
	cfg := outbox.Config{DatabaseURL: db.URL, Retry: outbox.Ladder(never, 2*never), MaxAttempts: attempts}
	w := startWorker(t, cfg, func(w *outbox.Worker) {
		w.Subscribe(outbox.AnyType, "customers", outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
			if e.Type == "Healthy" {
				return healthy.call(ctx)
			}
			deadCalls.Add(1)
			return dead.call(ctx)
		}))
	})

	backlog(t, db, "Dead", events)
	for attempt := 1; attempt < attempts; attempt++ {
		awaitFailures(t, db, events, fmt.Sprintf(`retry_count = %[1]d
			AND round(extract(epoch FROM next_retry_at - now()) / 3600) = %[1]d`, attempt))
		publish1(t, db.Pool, newMessage("Healthy"))
		eventually(t, db.Pool, attempt, "event_type = 'Healthy' AND "+isDelivered)
		db.Exec(t, makeRetriesDue)
		db.Exec(t, "SELECT pg_notify($1, '')", pgnames.RetryChannel)
	}
	awaitFailures(t, db, events, fmt.Sprintf("next_retry_at = 'infinity' AND last_error ~ '%s'", errorPattern))
	expect.Equal(t, "calls to the dead host", deadCalls.Load(), events*attempts)
	expect.Equal(t, "the breaker has opened", strings.Contains(w.log.String(), "receiver_away"), false)
}

type customerHost struct {
	url     string
	timeout time.Duration
}

func (h customerHost) call(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, h.url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return fmt.Errorf("call the customer's host: %v", err)
	}
	return response.Body.Close()
}

// refusingURL returns the URL of a port without a listener. The port is the client's end of an open
// connection, so that no other test's server gets it.
func refusingURL(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}}
	conn, err := dialer.Dial("tcp", listener.Addr().String())
	expect.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return "http://" + conn.LocalAddr().String()
}
