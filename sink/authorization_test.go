package sink

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
)

func TestTokenFile(t *testing.T) {
	t.Parallel()

	t.Run("a new token works at once, also where Kubernetes swaps a link", func(t *testing.T) {
		t.Parallel()
		got := make(chan string, 1)
		server := serve(t, func(_ http.ResponseWriter, r *http.Request) { got <- r.Header.Get("Authorization") })
		folder := t.TempDir()
		data := filepath.Join(folder, "..data")
		file := filepath.Join(folder, "token")
		if err := os.Symlink(filepath.Join("..data", "token"), file); err != nil {
			t.Fatal(err)
		}
		w := newWebhook(t, WebhookConfig{URL: server.URL, Token: TokenFile(file)})
		for _, token := range []string{"first", "second"} {
			next := filepath.Join(folder, token)
			err := os.Mkdir(next, 0o700)
			if err == nil {
				err = os.WriteFile(filepath.Join(next, "token"), []byte(token+"\n"), 0o600)
			}
			if err == nil {
				err = os.Symlink(token, data+"_tmp")
			}
			if err == nil {
				err = os.Rename(data+"_tmp", data)
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := w.Handle(t.Context(), newEvent(1)); err != nil {
				t.Fatal(err)
			}
			if v := receive(t, got, "request"); v != "Bearer "+token {
				t.Errorf("Authorization: %q", v)
			}
		}
	})

	t.Run("without a token nothing is sent, and no attempt counts", func(t *testing.T) {
		t.Parallel()
		server := serve(t, func(http.ResponseWriter, *http.Request) { t.Error("a request without a token") })
		file := filepath.Join(t.TempDir(), "token")
		w := newWebhook(t, WebhookConfig{URL: server.URL, Token: TokenFile(file)})
		for content, want := range map[string]string{"": "no such file", " \n": " must hold one token", "s3cret s3cret": " must hold one token"} {
			if content != "" {
				if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			got := outcome(t.Context(), t, w, newEvent(1))
			if got.Kind != dispatch.Retry || !got.Free || !strings.HasPrefix(got.Error, "no bearer token: ") || !strings.Contains(got.Error, want) || strings.Contains(got.Error, "s3cret") {
				t.Errorf("%q: %+v", content, got)
			}
			_ = os.Remove(file)
		}
	})
}

func TestOneAuthorization(t *testing.T) {
	t.Parallel()
	own := http.Header{"authorization": {"s3cret"}}
	for name, tt := range map[string]struct {
		cfg  WebhookConfig
		want string // the error, or "" if cfg is valid
	}{
		"a user":   {WebhookConfig{URL: "http://ann:s3cret@h/"}, ""},
		"a token":  {WebhookConfig{URL: "http://h/", Token: TokenFile("/t")}, ""},
		"a header": {WebhookConfig{URL: "http://h/", Header: own}, ""},
		"a user and a token": {
			WebhookConfig{URL: "http://ann:s3cret@h/", Token: TokenFile("/t")},
			"the URL has a user, and there is a token: a request can have only one of them",
		},
		"a user and a header": {
			WebhookConfig{URL: "http://ann:s3cret@h/", Header: own},
			"the URL has a user, and there is an Authorization header: a request can have only one of them",
		},
		"a token and a header": {
			WebhookConfig{URL: "http://h/", Token: TokenFile("/t"), Header: own},
			"there is a token, and there is an Authorization header: a request can have only one of them",
		},
	} {
		tt.cfg.Source = source
		_, err := NewWebhook(tt.cfg)
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || err.Error() != "webhook sink: "+tt.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
