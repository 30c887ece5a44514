package sink

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// watchedServer counts its connections, and answers with the status that the test sets.
type watchedServer struct {
	*httptest.Server
	opened, closed atomic.Int64
	status         atomic.Int64
	hold           sync.RWMutex // requests block while the test holds it
	arrived        chan struct{}
}

// watchedWebhook returns a server, a webhook with a fake clock, and a function that advances that
// clock.
func watchedWebhook(t *testing.T, http2 bool) (*watchedServer, *Webhook, func(time.Duration)) {
	t.Helper()
	s := &watchedServer{arrived: make(chan struct{}, 100)}
	s.status.Store(http.StatusOK)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		s.arrived <- struct{}{}
		s.hold.RLock()
		defer s.hold.RUnlock()
		w.WriteHeader(int(s.status.Load()))
	}))
	s.EnableHTTP2 = http2
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			s.opened.Add(1)
		case http.StateClosed:
			s.closed.Add(1)
		}
	}
	s.StartTLS()
	t.Cleanup(s.Close)

	w := newWebhook(t, WebhookConfig{URL: s.URL})
	w.connections.open = func() http.RoundTripper {
		transport := newTransport(2)
		transport.TLSClientConfig = s.Client().Transport.(*http.Transport).TLSClientConfig.Clone()
		return transport
	}
	var elapsed atomic.Int64
	began := time.Now()
	w.connections.now = func() time.Time { return began.Add(time.Duration(elapsed.Load())) }
	return s, w, func(d time.Duration) { elapsed.Add(int64(d)) }
}

func TestConnectionsAreRenewed(t *testing.T) {
	t.Parallel()
	type step struct {
		after  time.Duration
		status int64
		opened int64 // connections so far
	}
	for name, steps := range map[string][]step{
		"at their maximum age": {{0, 200, 1}, {59 * time.Second, 200, 1}, {time.Second, 200, 2}, {time.Second, 200, 2}},
		"for each probe":       {{0, 200, 1}, {time.Second, 503, 1}, {reconnectBeforeProbe, 503, 2}, {reconnectBeforeProbe, 404, 3}, {reconnectBeforeProbe, 200, 4}, {time.Second, 200, 4}},
		"after any refusal":    {{0, 429, 1}, {time.Second, 500, 2}, {time.Second, 200, 3}},
		"not among successes":  {{0, 200, 1}, {time.Second, 200, 1}, {0, 503, 1}, {reconnectBeforeProbe / 2, 200, 1}, {time.Second, 200, 1}},
	} {
		for protocol, http2 := range map[string]bool{"HTTP/1.1": false, "HTTP/2": true} {
			t.Run(name+" in "+protocol, func(t *testing.T) {
				t.Parallel()
				server, w, pass := watchedWebhook(t, http2)
				for i, step := range steps {
					pass(step.after)
					server.status.Store(step.status)
					err := w.Handle(t.Context(), newEvent(1))
					if got := server.opened.Load(); got != step.opened || (err == nil) != (step.status == 200) {
						t.Fatalf("step %d: %d connections, want %d (error: %v)", i, got, step.opened, err)
					}
				}
			})
		}
	}
}

// A connection that is busy at its maximum age finishes its request, and is then closed.
func TestBusyConnectionIsRenewedAndFinishes(t *testing.T) {
	t.Parallel()
	server, w, pass := watchedWebhook(t, false)
	results := make(chan error, 2)
	server.hold.Lock()
	for range 2 {
		go func() { results <- w.Handle(t.Context(), newEvent(1)) }()
		receive(t, server.arrived, "the request")
		pass(defaultWebhookConnectionAge)
	}
	server.hold.Unlock()
	for range 2 {
		if err := receive(t, results, "the answer"); err != nil {
			t.Error(err)
		}
	}
	pgtest.Eventually(t, func() error {
		if server.closed.Load() != 1 {
			return errors.New("the old connection is still open")
		}
		return nil
	})
}
