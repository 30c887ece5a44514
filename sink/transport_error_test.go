package sink

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
)

func TestUnanswered(t *testing.T) {
	t.Parallel()
	closed := func() *httptest.Server {
		server := httptest.NewServer(http.NotFoundHandler())
		server.Close()
		return server
	}
	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = log.New(io.Discard, "", 0) // it would report the handshake
	untrusted.StartTLS()
	t.Cleanup(untrusted.Close)
	throughProxy := newTransport(1)
	throughProxy.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(closed().URL) }

	for _, tt := range []struct {
		name   string
		cfg    WebhookConfig
		want   string // how the error begins
		surely bool   // whether the receiver is certainly the cause
	}{
		{name: "a refused connection", cfg: WebhookConfig{URL: closed().URL}, want: "connection refused", surely: true},
		{name: "a refused connection to a proxy", cfg: WebhookConfig{URL: "http://example.com", Transport: throughProxy}, want: "connection refused; it was the proxy: check HTTP_PROXY and HTTPS_PROXY", surely: true},
		{name: "an unknown certificate", cfg: WebhookConfig{URL: untrusted.URL}, want: "certificate signed by unknown authority", surely: true},
		{name: "no TLS", cfg: WebhookConfig{URL: strings.Replace(serve(t, http.NotFound).URL, "http:", "https:", 1)}, want: "the receiver does not speak TLS: perhaps its address begins with http://", surely: true},
		{name: "a closed connection", cfg: WebhookConfig{URL: rawServer(t, "")}, want: "the connection was closed"},
		{name: "a header cut off", cfg: WebhookConfig{URL: rawServer(t, "HTTP/1.1 200 OK\r\nContent-")}, want: "malformed MIME header"},
		{name: "something that is not HTTP", cfg: WebhookConfig{URL: rawServer(t, "SSH-2.0-OpenSSH_9.2\r\n")}, want: `malformed HTTP response "SSH-2.0-OpenSSH_9.2"`},
		{name: "a header that is too large", cfg: WebhookConfig{URL: rawServer(t, "HTTP/1.1 200 OK\r\nX: "+strings.Repeat("x", 65<<10)+"\r\n\r\n")}, want: "server response headers exceeded 65536 bytes"},
	} {
		t.Run("because of "+tt.name, func(t *testing.T) {
			t.Parallel()
			got := outcome(t.Context(), t, newWebhook(t, tt.cfg), newEvent(1))
			if got.Kind != dispatch.Retry || !got.Unavailable || got.Surely != tt.surely || !strings.HasPrefix(got.Error, tt.want) {
				t.Errorf("%+v, want %s", got, tt.want)
			}
		})
	}

	dial := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	for want, err := range map[string]error{
		"no such host: DNS look-up of nowhere.example": dial(&net.DNSError{Err: "no such host", Name: "nowhere.example", Server: "10.0.0.2:53", IsNotFound: true}),
		"no connection in time":                        dial(os.ErrDeadlineExceeded),
		"no answer in time":                            fmt.Errorf("read: %w", os.ErrDeadlineExceeded),
		"of a transport of one's own":                  errors.New("of a transport of one's own"),
	} {
		if got := describeTransportError(err).Error(); got != want {
			t.Errorf("%v is %q, want %q", err, got, want)
		}
	}
}
