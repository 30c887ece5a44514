package sink

import (
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func FuzzAddress(f *testing.F) {
	f.Add("p@ss/word", "a:1,b:2/orders?ca-file=x")
	f.Fuzz(func(t *testing.T, password, rest string) {
		a, err := withLogin.parse("x://" + url.UserPassword("app", password).String() + "@" + rest)
		if err != nil || strings.Contains(rest, "@") {
			return
		}
		if got, _ := a.User.Password(); got != password || len(a.Hosts) == 0 {
			t.Errorf("password %q, hosts %q", got, a.Hosts)
		}
	})
}

func FuzzAnswer(f *testing.F) {
	f.Add([]byte(`{"errors": [{"detail": "a\nb"}]}`), "99999999999999999999")
	f.Add([]byte("<title>\xff&#27;</title>"), "Sun, 06 Nov 1994 08:49:37 GMT")
	for _, form := range jsonErrors {
		f.Add([]byte(form.body), "")
	}
	f.Fuzz(func(t *testing.T, body []byte, after string) {
		if text := extractReason(body, nil); !utf8.ValidString(text) || strings.ContainsAny(text, "\r\n") {
			t.Errorf("not one line of text: %q", text)
		}
		echo := `{"detail":[{"msg":"refused","input":` + string(body)
		if json.Valid(body) {
			for _, answer := range []string{echo + "}]}", echo[:len(echo)-len(body)/2]} {
				if got := extractReason([]byte(answer), nil); got != "refused" {
					t.Errorf("%q: got %q, want only the message, whatever the input", answer, got)
				}
			}
		}
		if wait, ok := retryAfter(http.Header{"Retry-After": {after}}, time.Unix(1e9, 0)); ok && (wait < 0 || wait > 24*time.Hour) {
			t.Errorf("waits %v", wait)
		}
	})
}
