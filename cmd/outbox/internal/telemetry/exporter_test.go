package telemetry

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// open opens traces with variables such as "ENDPOINT=…", without the prefix OTEL_EXPORTER_OTLP_.
// Each span is exported at once, unless the test sets OTEL_BSP_SCHEDULE_DELAY.
func open(t *testing.T, notify func(change string, err error), variables ...string) *Traces {
	t.Helper()
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv("OTEL_EXPORTER_OTLP_"+name, value)
	}
	if os.Getenv("OTEL_BSP_SCHEDULE_DELAY") == "" {
		t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
	}
	traces := Open(t.Context(), cli.NewApp(nil, os.Environ(), nil, nil, nil).Env, notify)
	if traces != nil {
		endSpan(t, traces)
	}
	return traces
}

func endSpan(t *testing.T, traces *Traces) {
	_, span := traces.provider.Tracer("test").Start(t.Context(), "span")
	span.End()
}

func TestRequestOfAnExport(t *testing.T) {
	for variables, want := range map[string]struct{ target, key string }{
		"ENDPOINT=URL":                                {"/v1/traces", ""},
		"ENDPOINT=URL/":                               {"/v1/traces", ""},
		"ENDPOINT=URL//otlp//":                        {"/otlp/v1/traces", ""},
		"ENDPOINT=URL/a/../b":                         {"/b/v1/traces", ""},
		"ENDPOINT=URL/a%2Fb":                          {"/a/b/v1/traces", ""},
		"TRACES_ENDPOINT=URL":                         {"/", ""},
		"TRACES_ENDPOINT=URL//a%2Fb/":                 {"//a/b/", ""},
		"ENDPOINT=URL HEADERS=key=Basic%20a+b==":      {"/v1/traces", "Basic a+b=="},
		"ENDPOINT=URL HEADERS=a=1,key=%20b%2C%25%0A":  {"/v1/traces", "b,%"},
		"ENDPOINT=URL TRACES_HEADERS=x,key=b%0D%0A,y": {"/v1/traces", "b"},
	} {
		t.Run(variables, func(t *testing.T) {
			requests := make(chan *http.Request, 1)
			collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { requests <- r }))
			defer collector.Close()
			var reported error
			notify := func(_ string, err error) { reported = errors.Join(reported, err) }
			open(t, notify, strings.Fields(strings.ReplaceAll(variables, "URL", collector.URL))...).Close()

			if len(requests) == 0 {
				t.Fatalf("no request arrived: %v", reported)
			}
			r := <-requests
			expect.Equal(t, "target", r.RequestURI, want.target)
			expect.Equal(t, "header", r.Header.Get("Key"), want.key)
		})
	}
}

func TestCloseDoesNotWaitForACollectorThatIsDown(t *testing.T) {
	t.Run("with a span that is still queued", func(t *testing.T) {
		address, err := freeport.Address()
		expect.NoError(t, err)
		t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "3600000")
		var changes []string
		open(t, func(change string, _ error) { changes = append(changes, change) }, "ENDPOINT=http://"+address).Close()
		expect.List(t, "reports", changes, []string{"traces_not_exported"}, "Close reports its own timeout differently")
	})
	t.Run("with an export that waits for its retry", func(t *testing.T) {
		statuses := make(chan int)
		collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "9")
			w.WriteHeader(<-statuses)
		}))
		defer collector.Close()
		changes := make(chan string, 2)
		traces := open(t, func(change string, _ error) { changes <- change }, "ENDPOINT="+collector.URL)
		statuses <- http.StatusForbidden // It is not retried, so the outage is known at once.
		expect.Equal(t, "report", <-changes, "traces_not_exported")
		endSpan(t, traces)
		statuses <- http.StatusServiceUnavailable

		traces.Close()
		expect.Equal(t, "further reports", len(changes), 0, "Close would report its timeout")
	})
}
