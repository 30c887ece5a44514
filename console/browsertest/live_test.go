package browsertest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
)

const (
	saysHealthy = `document.title.startsWith("Healthy") && document.querySelector("h1").innerText === "Healthy"`
	// setHidden does what a browser does when a tab is hidden or shown. A headless one never does.
	setHidden = `(hidden => {
		Object.defineProperty(document, "hidden", {value: hidden, configurable: true});
		return document.dispatchEvent(new Event("visibilitychange"));
	})`
)

// healthyOutbox returns a database whose worker has delivered an event.
func healthyOutbox(t *testing.T) *pgtest.DB {
	t.Helper()
	db := pgtest.Database(t)
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: db.URL})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Subscribe("OrderPaid", "mail", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil })); err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, w)
	db.Exec(t, `INSERT INTO events.outbox_minute VALUES (date_trunc('minute', now()), gen_random_uuid(), '{"published": 1}')`)
	db.Exec(t, "SELECT events.publish('order', 1, 'OrderPaid')")
	until(t, "the outbox is healthy", func() bool {
		o, err := status.Look(t.Context(), db.Pool)
		return err == nil && o.Headline == "Healthy" && len(o.Subscribers) == 1
	})
	return db
}

// TestHeadlineIsNeverOld takes the evidence for an open page's "Healthy" away, and gives it back.
func TestHeadlineIsNeverOld(t *testing.T) {
	tier.In(t, tier.Slow)
	db := healthyOutbox(t)
	b := open(t, console.Config{DB: db.Pool})
	direct := mount(t, console.Config{DB: db.Pool})
	var fault atomic.Pointer[http.HandlerFunc]
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if answer := fault.Load(); answer != nil {
			(*answer)(w, r)
			return
		}
		direct.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	b.address = server.URL + "/ops/outbox/"

	run := func(t *testing.T, script string) { get(t, b, chromedp.Evaluate[bool](script+"; true")) }
	answer := func(h http.HandlerFunc) func(*testing.T) func() {
		return func(*testing.T) func() {
			fault.Store(&h)
			return func() { fault.Store(nil) }
		}
	}
	pauseAfter := func(engage func(*testing.T)) func(*testing.T) func() {
		return func(t *testing.T) func() {
			engage(t)
			db.Exec(t, "UPDATE events.outbox_subscriber SET paused_at = now()")
			return func() { db.Exec(t, "UPDATE events.outbox_subscriber SET paused_at = NULL") }
		}
	}
	for _, c := range []struct {
		name, verdict string
		begin         func(*testing.T) (end func())
	}{
		{"the pointer on a link", "warn", pauseAfter(func(t *testing.T) {
			at := get(t, b, chromedp.Evaluate[[]float64](`(r => [r.x + 9, r.y + 9])(document.querySelector("main a").getBoundingClientRect())`))
			b.do(t, chromedp.MouseEvent("mouseMoved", at[0], at[1]))
			b.waitFor(t, `document.querySelector("main a:hover") !== null`)
		})},
		{"the focus on a link", "warn", pauseAfter(func(t *testing.T) {
			b.do(t, chromedp.Focus(chromedp.CSS("main a")), chromedp.KeyEvent("x"))
		})},
		{"a locked table", "bad", func(t *testing.T) func() {
			holder := db.Connect(t)
			if _, err := holder.Exec(t.Context(), "BEGIN; LOCK events.outbox"); err != nil {
				t.Fatal(err)
			}
			return func() { _ = holder.Close(t.Context()) }
		}},
		{"a proxy's error", "unknown", answer(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "<main>no upstream</main>", http.StatusServiceUnavailable)
		})},
		{"a hanging request", "unknown", answer(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })},
		{"a hidden tab", "unknown", func(t *testing.T) func() {
			run(t, setHidden+"(true)")
			return func() { run(t, setHidden+"(false)") }
		}},
		{"live updates off", "unknown", func(t *testing.T) func() {
			const toggle = `document.querySelector(".live").click()`
			run(t, toggle)
			return func() { run(t, toggle) }
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			b.do(t, b.to(""))
			b.waitFor(t, saysHealthy)
			func() {
				defer c.begin(t)()
				b.waitFor(t, `document.querySelector("[data-verdict=`+c.verdict+`]") !== null &&
					!(document.title + document.body.innerText).includes("Healthy")`)
			}()
			b.waitFor(t, saysHealthy)
		})
	}

	t.Run("a subscriber's page", func(t *testing.T) {
		b.do(t, b.to("subscriber?name=mail"))
		run(t, setHidden+"(true)")
		b.waitFor(t, `document.querySelector(".sum .icon.ok") === null`)
	})
}

// TestFilterAfterBack checks that the menus describe the rows.
func TestFilterAfterBack(t *testing.T) {
	tier.In(t, tier.Slow)
	n := badNight(t, 10)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	const menu = `document.querySelector("select[name=subscriber]").value`
	b.do(t, b.to("events?state=dead"))
	get(t, b, chromedp.Evaluate[string](menu+` = "receipts"`))
	b.press(t, ".filters button")
	get(t, b, chromedp.Evaluate[bool](`setTimeout(() => history.back()); true`))
	b.waitFor(t, `location.search === "?state=dead" && document.readyState === "complete" && `+menu+` === ""`)
}
