package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

// This nginx neither retries a request nor ejects a backend, so the worker sees every failure.
const balancerConfig = `daemon off; master_process off; pid DIR/pid; error_log stderr crit;
events {}
http {
	access_log off;
	client_body_temp_path DIR; proxy_temp_path DIR; fastcgi_temp_path DIR; uwsgi_temp_path DIR; scgi_temp_path DIR;
	upstream backends { %s }
	server { listen %s; location / { proxy_pass http://backends; proxy_next_upstream off; proxy_read_timeout 500ms; } }
}`

func TestNginxWithOneBadBackend(t *testing.T) {
	tier.In(t, tier.Default, tier.Gateways)
	if !*measureGateways {
		t.Parallel()
		deliverPastBackend(t, 240, "503", "hangs", "down")
		return
	}
	for _, states := range [][]string{{"healthy"}, {"503"}, {"429"}, {"hangs"}, {"down"}, {"503", "hangs", "down"}} {
		t.Run(fmt.Sprint(states), func(t *testing.T) { deliverPastBackend(t, 10000, states...) })
	}
}

// deliverPastBackend delivers events to four backends. The fourth is in each of the states for an
// equal part of the events.
func deliverPastBackend(t *testing.T, events int, states ...string) {
	var receiver orderedReceiver
	state := func() string { return states[min(int(receiver.taken.Load()), events-1)*len(states)/events] }
	fourth := httptest.NewUnstartedServer(nil)
	fourth.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch state() {
		case "healthy":
			receiver.ServeHTTP(w, r)
		case "503":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "429":
			w.WriteHeader(http.StatusTooManyRequests)
		case "hangs":
			_, _ = io.Copy(io.Discard, r.Body)
			<-r.Context().Done()
		case "down":
			_ = fourth.Listener.Close()
			panic(http.ErrAbortHandler)
		}
	})
	fourth.Start()
	var upstream string
	for _, backend := range []*httptest.Server{httptest.NewServer(&receiver), httptest.NewServer(&receiver), httptest.NewServer(&receiver), fourth} {
		t.Cleanup(backend.Close)
		upstream += fmt.Sprintf("server %s max_fails=0;", backend.Listener.Addr())
	}
	address := freeAddress(t)
	nginx := installed.Program(t, "nginx", "/usr/sbin/nginx")
	startServer(t, address, fmt.Sprintf(balancerConfig, upstream, address), nginx, "-e", "stderr", "-c")
	db := pgtest.Database(t)
	db.Exec(t, fmt.Sprintf("SELECT events.publish('order', i %% 100, 'Paid') FROM generate_series(1, %d) i", events))

	began := time.Now()
	startWebhookWorker(t, db, sink.WebhookConfig{URL: "http://" + address.String()}, outbox.WithRetry(outbox.Ladder(100*time.Millisecond)))
	for tenth := range 10 { // each wait has its own deadline
		reaches(t, &receiver.taken, int64((tenth+1)*events/10))
	}
	t.Logf("%d events in %.1f s", events, time.Since(began).Seconds())
	eventually(t, db.Pool, events, isDelivered)
	receiver.checkOrder(t)
}
