package sink

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
	"github.com/outbox/outbox/internal/lib/redact"
)

// The error is logged and stored. It must hide a credential that the receiver repeats, wherever the
// credential was configured.
func TestWebhookHidesEchoedCredentials(t *testing.T) {
	t.Parallel()
	const secret = "hu5hHu5h"
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		echoed := fmt.Sprintln("refused", r.Header.Get("X-Key"), r.Header.Get("Authorization"), "today")
		http.Error(w, echoed, http.StatusUnprocessableEntity)
	}))
	defer echo.Close()
	file := saved.File(t, secret+"\n")
	for name, cfg := range map[string]WebhookConfig{
		"a header":               {Header: http.Header{"X-Key": {secret}}},
		"a header from a file":   {HeaderFiles: map[string][]string{"x-key": {file}}},
		"Authorization":          {Header: http.Header{"Authorization": {"Token " + secret}}},
		"Authorization, by file": {HeaderFiles: map[string][]string{"Authorization": {file}}},
		"a token":                {Token: TokenFile(file)},
	} {
		cfg.URL = echo.URL
		said := fmt.Sprint(newWebhook(t, cfg).Handle(t.Context(), newEvent(1)))
		if strings.Contains(said, secret) || !strings.Contains(said, redact.Mark) {
			t.Errorf("%s: %s", name, said)
		}
	}
}
