package browsertest

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/actions"
)

var shots = flag.String("shots", "", "a folder for a picture of each screen")

// browser is a tab that shows a console.
type browser struct {
	context.Context
	address string

	mu     sync.Mutex
	faults []string // the errors that the browser has reported
}

// open opens a console in Chromium.
func open(t *testing.T, cfg console.Config) *browser {
	t.Helper()
	program := installed.Program(t, "chromium", "chromium-browser", "google-chrome", "chrome")
	server := httptest.NewServer(mount(t, cfg))
	t.Cleanup(server.Close)
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(program), chromedp.WSURLReadTimeout(2*time.Minute),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true))
	if os.Geteuid() == 0 { // Chromium's sandbox does not start as root.
		options = append(options, chromedp.NoSandbox)
	}
	allocated, stop := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(stop)
	ctx, closeTab := chromedp.NewContext(allocated)
	t.Cleanup(func() { _ = chromedp.Cancel(ctx); closeTab() })
	b := &browser{Context: ctx, address: server.URL + "/ops/outbox/"}
	if err := chromedp.Do(ctx, chromedp.Navigate("about:blank")); err != nil {
		t.Fatal(err)
	}
	if err := chromedp.Listen(ctx, b.listen); err != nil {
		t.Fatal(err)
	}
	return b
}

func (b *browser) listen(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *log.EventEntryAdded: // This includes violations of the content security policy.
		b.faults = append(b.faults, e.Entry.Text)
	case *runtime.EventExceptionThrown:
		b.faults = append(b.faults, e.ExceptionDetails.Text)
	}
}

// get runs one action, and returns its value.
func get[T any](t *testing.T, b *browser, action chromedp.Action[T]) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(b, 2*time.Minute)
	defer cancel()
	value, err := chromedp.Run(ctx, action)
	if err != nil {
		text, _ := chromedp.Run(b, chromedp.Evaluate[string](`location.href + ": " + document.body.innerText`))
		t.Fatalf("%v; the page says: %s", err, text)
	}
	return value
}

// do runs actions one after another.
func (b *browser) do(t *testing.T, actions ...chromedp.Action[chromedp.Void]) {
	t.Helper()
	get(t, b, chromedp.Steps(actions...))
}

// waitFor waits until a JavaScript expression is true, even if the browser navigates meanwhile.
func (b *browser) waitFor(t *testing.T, expression string) {
	t.Helper()
	until(t, expression, func() bool {
		is, err := chromedp.Run(b, chromedp.Evaluate[bool](expression))
		return err == nil && is
	})
}

// wantNoErrors fails the test if the browser has reported an error.
func (b *browser) wantNoErrors(t *testing.T, where string) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, fault := range b.faults {
		t.Errorf("%s: the browser says: %s", where, fault)
	}
	b.faults = nil
}

func (b *browser) to(path string) chromedp.Action[chromedp.Void] {
	return chromedp.Navigate(b.address + path)
}

// textOf returns the text of an element.
func (b *browser) textOf(t *testing.T, selector chromedp.CSS) string {
	t.Helper()
	return get(t, b, chromedp.Text(selector))
}

// wantText fails the test unless an element contains a text, such as a name or a number. The
// console's own sentences are in its golden file.
func (b *browser) wantText(t *testing.T, selector chromedp.CSS, want string) {
	t.Helper()
	if text := b.textOf(t, selector); !strings.Contains(text, want) {
		t.Errorf("%s: %q does not contain %q", selector, text, want)
	}
}

// submit is the button of a confirmation page.
const submit = ".confirm button.main"

// actionByOperator is true if an event's timeline has an operator's action. The tests' operator is
// named by its address.
const actionByOperator = `document.querySelector(".timeline").textContent.includes("127.0.0.1")`

// press clicks the first link or button that selector matches, and waits for the next page.
func (b *browser) press(t *testing.T, selector chromedp.CSS) {
	t.Helper()
	get(t, b, chromedp.Evaluate[bool](`window.before = true`))
	b.do(t, chromedp.Click(selector))
	b.waitFor(t, `window.before === undefined && document.readyState === "complete"`)
}

// axe returns the source of axe-core, an accessibility checker.
func axe(t *testing.T) string {
	t.Helper()
	source, err := os.ReadFile(installed.File(t, "node/node_modules/axe-core/axe.min.js"))
	if err != nil {
		t.Fatal(err)
	}
	return string(source)
}

// setViewport sets the screen's width and colour scheme.
func (b *browser) setViewport(t *testing.T, width int64, dark bool) {
	t.Helper()
	scheme := "light"
	if dark {
		scheme = "dark"
	}
	_, err := chromedp.Call(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{Width: width, Height: 900, DeviceScaleFactor: 1, Mobile: width < 500})
	_, err2 := chromedp.Call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}}})
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
}

// TestScreens checks each page at phone, tablet and desktop widths, in light and dark mode.
func TestScreens(t *testing.T) {
	tier.In(t, tier.Slow)
	n := badNight(t, 60)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true, Label: "production"})
	var source string
	t.Run("axe is installed", func(t *testing.T) { source = axe(t) }) // the rest needs no axe
	b.do(t, b.to("subscriber?name=ledger"))
	failures := get(t, b, chromedp.Evaluate[string](`document.querySelector(".error-classes a").getAttribute("href")`))
	for name, path := range map[string]string{
		"index": "", "events": "events", "retrying": "events?state=retrying", "dead": "events?state=dead", "none": "events?state=pending&type=none", "catalogue": "catalogue",
		"event": fmt.Sprintf("event?id=%d", n.failing), "letter": fmt.Sprintf("event?id=%d", n.dead), "confirm": "confirm?do=retry&state=retrying", "discard": "confirm?do=discard&state=dead",
		"pause": "confirm?do=pause&subscriber=warehouse", "missing": "event?id=4711",
		"subscriber": "subscriber?name=warehouse", "failures": failures, "replay": "replay?subscriber=search",
		"scheduled": "scheduled", "reminder": "scheduled?key=remind/1", "resend": "confirm?do=resend&id=1&id=2&id=3",
		"withdraw": "confirm?do=withdraw&state=unpublished", "withdrawal": "withdrawal?withdrawn=3&action=" + n.merchant.String(),
	} {
		t.Run(name, func(t *testing.T) {
			// The layout is CSS alone, so one load of the page and of axe serves all sizes.
			b.do(t, b.to(path))
			get(t, b, chromedp.Evaluate[bool](`document.querySelector(".live[aria-pressed=true]")?.click(); true`))
			get(t, b, chromedp.Evaluate[bool](source+"; true"))
			for _, width := range []int64{360, 768, 1280} {
				for _, dark := range []bool{false, true} {
					where := fmt.Sprintf("%s-%d-%s", name, width, map[bool]string{false: "light", true: "dark"}[dark])
					b.setViewport(t, width, dark)
					if wide := get(t, b, chromedp.Evaluate[int64](`document.documentElement.scrollWidth`)); wide > width {
						t.Errorf("%s: it is %d pixels wide", where, wide)
					}
					if *shots != "" {
						if err := os.WriteFile(filepath.Join(*shots, where+".png"), get(t, b, chromedp.FullScreenshot(100)), 0o644); err != nil {
							t.Fatal(err)
						}
					}
					if name == "missing" { // the browser complains of a 404
						b.faults = nil
					}
					b.wantNoErrors(t, where)
					if source == "" {
						continue
					}
					faults := get(t, b, chromedp.Evaluate[[]string](`axe.run({resultTypes: ["violations"], runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa", "best-practice"]}).then(r =>
					r.violations.map(v => v.id + ": " + v.nodes.map(n => n.html.slice(0, 200) + " " + n.failureSummary).slice(0, 2).join(" | ")))`, chromedp.EvalAwaitPromise))
					for _, fault := range faults {
						t.Errorf("%s: %s", where, fault)
					}
				}
			}
		})
	}
}

// TestIncident resolves each problem of [badNight] using only the console.
func TestIncident(t *testing.T) {
	n := badNight(t, 300)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	b.do(t, b.to(""))
	if n := get(t, b, chromedp.Evaluate[int](`document.querySelectorAll(".problem").length`)); n != 3 {
		t.Fatalf("%d problems: %s", n, b.textOf(t, "main"))
	}
	b.wantText(t, "[data-verdict=warn] h1", "3")

	// First problem: the warehouse rejects everything, until it is repaired.
	close(n.mended)
	b.press(t, `[data-kind=failing] a[href*="do=retry"]`)
	b.wantText(t, ".warning", "warehouse")
	b.press(t, submit)
	b.waitFor(t, `document.querySelector("progress").position === 1`)

	// Second problem: a failing event blocks one merchant. Let the later events pass.
	b.do(t, b.to(""))
	b.press(t, `[data-kind=failing] a[href^="event?"]`)
	b.wantText(t, ".sum strong", "23")
	const pass = `[data-subscriber=ledger] a[href*="do=pass"]`
	b.wantText(t, pass, "23")
	b.press(t, pass)
	b.wantText(t, submit, "1")
	b.press(t, submit)
	b.do(t, chromedp.WaitVisible(chromedp.CSS(".sum .state.withdrawn")))

	// Third problem: two dead letters, and the one that is now withdrawn.
	b.do(t, b.to("events?state=dead"))
	b.press(t, `.list-head a[href*="do=discard"]`)
	b.do(t, chromedp.SendKeys(chromedp.CSS("input[name=typed]"), "2"))
	b.press(t, submit)
	b.wantText(t, ".notice", "2")
	b.do(t, b.to("events?state=withdrawn"))
	b.press(t, `.list-head a[href*="do=discard"]`)
	b.press(t, submit)
	b.wantText(t, ".notice", "1")
	b.do(t, b.to(""))
	b.waitFor(t, `document.querySelector("[data-verdict=well]") !== null && document.querySelector(".problem") === null`)
	b.wantNoErrors(t, "the incident")
}

// TestWithoutScript retries, replays and cancels events with the forms alone.
func TestWithoutScript(t *testing.T) {
	n := badNight(t, 10)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	if _, err := chromedp.Call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true}); err != nil {
		t.Fatal(err)
	}
	b.do(t, b.to("events?state=retrying&type=BalanceChanged"), chromedp.Click(`//tbody//th//a`), chromedp.WaitVisible(chromedp.CSS(".event-head")),
		chromedp.Click(chromedp.CSS(`button[value=retry]`)))
	b.waitFor(t, actionByOperator)

	b.do(t, b.to(""))
	b.press(t, `a[href="subscriber?name=search"]`)
	b.press(t, `a[href^="replay?"]`)
	until(t, "search has all its events", func() bool {
		size, err := actions.Replay(t.Context(), n.db.Pool, "search", actions.ReplayOptions{DryRun: true})
		return err == nil && size.Events == 10
	})
	b.press(t, submit)
	b.do(t, chromedp.SendKeys(chromedp.CSS("input[name=typed]"), "10"))
	b.press(t, submit)
	b.wantText(t, ".notice", "10")

	n.db.Exec(t, `SELECT events.schedule(E'two\nlines', now() + '1h', 'invoice', 9, 'PaymentOverdue')`)
	b.do(t, b.to("scheduled"))
	b.wantText(t, "main", "two lines")
	b.press(t, `a[href^="scheduled?key=two"]`)
	b.press(t, `a[href*="do=cancel"]`)
	b.press(t, submit)
	b.do(t, chromedp.WaitVisible(chromedp.CSS(".notice")))
	if text := b.textOf(t, "main"); strings.Contains(text, "two lines") {
		t.Error(text)
	}
	b.wantNoErrors(t, "without scripts")
}

// TestBack returns to a confirmation that has been submitted.
func TestBack(t *testing.T) {
	tier.In(t, tier.Slow)
	n := badNight(t, 10)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	b.do(t, b.to("subscriber?name=search"))
	b.press(t, `a[href*="do=pause"]`)
	b.press(t, submit)
	get(t, b, chromedp.Evaluate[bool](`setTimeout(() => history.back()); true`))
	b.waitFor(t, `location.pathname.endsWith("/confirm") && document.readyState === "complete"`)

	// The page still has its button if it comes from the back/forward cache. chromedp's selectors
	// do not see such a page.
	get(t, b, chromedp.Evaluate[bool](`setTimeout(() => document.querySelector("main button")?.click()); true`))
	b.waitFor(t, `document.readyState === "complete" && document.querySelector(".confirm") !== null && document.querySelector("main button") === null`)
}

// TestKeys uses the keyboard alone.
func TestKeys(t *testing.T) {
	n := badNight(t, 10)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	focus := func() string {
		return get(t, b, chromedp.Evaluate[string](`document.activeElement.textContent.trim() || document.activeElement.id`))
	}
	b.do(t, b.to("events?state=retrying"), chromedp.KeyEvent(kb.Tab))
	if !get(t, b, chromedp.Evaluate[bool](`document.activeElement.matches('a[href="#main"]')`)) {
		t.Errorf("the first Tab leads to %q", focus())
	}
	b.do(t, chromedp.Focus(chromedp.CSS("tbody tr:first-child th a")))
	first := focus()
	b.do(t, chromedp.KeyEvent(kb.ArrowDown))
	if text := focus(); text == first || !strings.HasPrefix(text, "Order") && !strings.HasPrefix(text, "Balance") {
		t.Errorf("the arrow leads to %q", text)
	}
	b.do(t, chromedp.KeyEvent("k", chromedp.KeyModifiers(kb.ModifierCtrl)))
	if text := focus(); text != "find" {
		t.Errorf("Ctrl+K leads to %q", text)
	}
	b.do(t, chromedp.KeyEvent(fmt.Sprint(n.failing)+kb.Enter), chromedp.WaitVisible(chromedp.CSS(".event-head")))
	if text := b.textOf(t, "h1"); text != "BalanceChanged" {
		t.Error(text)
	}
}

// TestLive checks that the overview refreshes automatically.
func TestLive(t *testing.T) {
	n := badNight(t, 10)
	b := open(t, console.Config{DB: n.db.Pool, Actions: true})
	b.do(t, b.to(""))
	get(t, b, chromedp.Evaluate[bool](`window.before = true`))
	n.publish(t, "OrderPlcaed", "order", n.merchant, `{}`)
	b.waitFor(t, `document.querySelector("[data-kind=dead] h2").textContent.includes("3")`)
	if !get(t, b, chromedp.Evaluate[bool](`window.before === true`)) {
		t.Error("the whole page was loaded again")
	}
}
