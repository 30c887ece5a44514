package browsertest

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// gateway is a reverse proxy with a login. It serves a service's /ops/outbox/ as /tools/queue/.
type gateway struct {
	*httptest.Server
	session atomic.Int64 // the value of the valid cookie; incremented to log the user out
}

func newGateway(t *testing.T, service http.Handler) *gateway {
	t.Helper()
	backend := httptest.NewServer(service)
	t.Cleanup(backend.Close)
	target, err := url.Parse(backend.URL + "/ops/outbox")
	if err != nil {
		t.Fatal(err)
	}
	proxy := http.StripPrefix("/tools/queue", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(target) // This also replaces the Host header.
		r.Out.Header.Set("X-User", "ana@example.com")
	}})

	g := &gateway{}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /login", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `<!doctype html><link rel="icon" href="data:,"><main><form method="post" action="/login?%s"><button id="login">Log in</button></form></main>`,
			html.EscapeString(r.URL.RawQuery))
	})
	mux.HandleFunc("POST /login", func(w http.ResponseWriter, r *http.Request) {
		http.SetCookie(w, &http.Cookie{Name: "session", Value: fmt.Sprint(g.session.Load()), Path: "/", HttpOnly: true})
		http.Redirect(w, r, r.URL.Query().Get("next"), http.StatusSeeOther)
	})
	mux.HandleFunc("/tools/queue/", func(w http.ResponseWriter, r *http.Request) {
		if cookie, err := r.Cookie("session"); err != nil || cookie.Value != fmt.Sprint(g.session.Load()) {
			http.Redirect(w, r, "/login?next="+url.QueryEscape(r.RequestURI), http.StatusFound)
			return
		}
		proxy.ServeHTTP(w, r)
	})
	g.Server = httptest.NewServer(mux)
	t.Cleanup(g.Close)
	return g
}

// TestBehindALoginAndAProxy withdraws events, although the session ends twice.
func TestBehindALoginAndAProxy(t *testing.T) {
	tier.In(t, tier.Slow)
	for _, prefix := range []string{"/ops/outbox", "/ops/outbox/"} {
		t.Run("without "+prefix, func(t *testing.T) {
			n := badNight(t, 10)
			cfg := console.Config{DB: n.db.Pool, Actions: true, User: func(r *http.Request) string { return r.Header.Get("X-User") }}
			c, err := console.New(cfg)
			if err != nil {
				t.Fatal(err)
			}
			g := newGateway(t, http.StripPrefix(prefix, c))
			b := open(t, console.Config{DB: n.db.Pool})
			b.address = g.URL + "/tools/queue/"
			wantOperators := func(want string) {
				t.Helper()
				var got string
				err := n.db.Pool.QueryRow(t.Context(), "SELECT coalesce(string_agg(DISTINCT operator, ' '), '') FROM events.outbox_action").Scan(&got)
				if err != nil || got != want {
					t.Errorf("the actions are by %q, want %q (%v)", got, want, err)
				}
			}
			confirm := func() {
				t.Helper()
				b.do(t, b.to("events?state=unpublished&subscriber=ledger&aggregate=merchant"))
				b.press(t, `a[href*="do=withdraw"]`)
				b.wantText(t, ".recipients", "ledger")
				count := b.textOf(t, ".type strong")
				b.do(t, chromedp.SendKeys(chromedp.CSS("input[name=typed]"), count))
			}

			b.do(t, chromedp.Navigate(g.URL+"/tools/queue"))
			b.press(t, "#login")
			b.wantText(t, "main", "warehouse")

			// An open overview leads to the login, and does not keep its headline.
			g.session.Add(1)
			b.waitFor(t, `document.readyState === "complete" && document.querySelector("#login") !== null`)
			b.press(t, "#login")
			b.wantNoErrors(t, "the overview")

			// The login swallows a form, and then returns to the form's target.
			confirm()
			g.session.Add(1)
			b.press(t, submit)
			b.press(t, "#login")
			b.wantText(t, "main", "Nothing was changed")
			wantOperators("")

			confirm()
			b.press(t, submit)
			b.wantText(t, ".cmd", "outbox dead retry --action")
			wantOperators("ana@example.com")
			b.press(t, ".confirm .do a")
			b.wantText(t, "tbody", "ana@example.com")
		})
	}
}
