package browsertest

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

// complaint is an outbox in which customer 17's order has failed for the subscribers mail and crm.
type complaint struct {
	db          *pgtest.DB
	mailboxFree atomic.Bool
	mails       atomic.Int64 // the mails sent to customer 17
	otherCalls  atomic.Int64 // the other subscribers' calls for customer 17
}

func (c *complaint) handler(subscriber string) outbox.HandlerFunc {
	return func(_ context.Context, e *outbox.Event) error {
		switch {
		case e.AggregateKey() != "1017":
			return nil
		case subscriber == "mail" && c.mailboxFree.Load():
			c.mails.Add(1)
			return nil
		case subscriber == "mail":
			return outbox.Undeliverable(errors.New("552 mailbox is full"))
		}
		c.otherCalls.Add(1)
		if subscriber == "crm" {
			return outbox.Undeliverable(errors.New("409 duplicate contact"))
		}
		return nil
	}
}

func newComplaint(t *testing.T) *complaint {
	t.Helper()
	c := &complaint{db: pgtest.Database(t)}
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: c.db.URL})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"crm", "ledger", "mail"} {
		if err := w.Subscribe("OrderPaid", name, c.handler(name)); err != nil {
			t.Fatal(err)
		}
	}
	pgtest.Run(t, w)
	_, err = c.db.Pool.Exec(t.Context(), `
		SELECT events.publish('order', 1000 + n, 'OrderPaid', jsonb_build_object('customer_id', n, 'total', 4200))
		FROM generate_series(1, 200) n`)
	if err != nil {
		t.Fatal(err)
	}
	c.waitForDeadLetters(t, 2)
	return c
}

// waitForDeadLetters waits until n deliveries of the customer's event are dead, and the others
// done.
func (c *complaint) waitForDeadLetters(t *testing.T, n int) {
	t.Helper()
	until(t, fmt.Sprint(n, " dead letters"), func() bool {
		d, err := inspect.Show(t.Context(), c.db.Pool, 17)
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range d.LackedBy {
			if l.State != states.Dead {
				return false
			}
		}
		return len(d.LackedBy) == n
	})
}

// TestSupport goes from "customer 17 got no mail" to the retry, by the steps of docs/console.md.
func TestSupport(t *testing.T) {
	tier.In(t, tier.Slow)
	displays := []display{{1280, "light"}, {1280, "dark"}, {390, "light"}, {390, "dark"}}
	b := open(t, console.Config{DB: pgtest.Database(t).Pool})
	for _, d := range displays {
		b.setViewport(t, d.width, d.scheme == "dark")
		answerCustomer(t, b, d)
	}

	b.do(t, chromedp.SendKeys(chromedp.CSS("#find"), "customer 17"+kb.Enter))
	for _, d := range displays {
		b.setViewport(t, d.width, d.scheme == "dark")
		d.expect(t, b, "hints", ".hints", "customer_id=17")
	}
}

// answerCustomer points the browser at a new complaint, and resolves it.
func answerCustomer(t *testing.T, b *browser, d display) {
	t.Helper()
	c := newComplaint(t)
	server := httptest.NewServer(mount(t, console.Config{DB: c.db.Pool, Actions: true}))
	t.Cleanup(server.Close)
	b.address = server.URL + "/ops/outbox/"
	const mail = `[data-subscriber="mail"]`

	b.do(t, b.to(""), chromedp.SendKeys(chromedp.CSS("#find"), "customer_id=17"+kb.Enter))
	d.expect(t, b, "found", ".list-head strong", "1")

	b.press(t, `a[href="event?id=17"]`)
	d.expect(t, b, "failed", mail, "552 mailbox is full")

	c.mailboxFree.Store(true)
	b.do(t, chromedp.Click(chromedp.CSS(mail+" button[value=retry]")))
	b.waitFor(t, actionByOperator)

	c.waitForDeadLetters(t, 1)
	if c.mails.Load() != 1 || c.otherCalls.Load() != 2 {
		t.Errorf("%d mails and %d calls of the others, want 1 and 2", c.mails.Load(), c.otherCalls.Load())
	}
	b.do(t, b.to("event?id=17"))
	d.expect(t, b, "delivered", mail+":has(.icon.well)", "mail")
	b.wantNoErrors(t, "the answer")
}

// display is a width in pixels, and a colour scheme.
type display struct {
	width  int64
	scheme string
}

// expect waits for an element, and checks its text in lower case and the width of the screen.
func (d display) expect(t *testing.T, b *browser, screen string, element chromedp.CSS, want string) {
	t.Helper()
	b.waitFor(t, fmt.Sprintf(`document.readyState === "complete" && document.querySelector(%q) !== null`, element))
	if text := b.textOf(t, element); !strings.Contains(strings.ToLower(text), want) {
		t.Fatalf("%s: %q does not contain %q", screen, text, want)
	}
	if wide := get(t, b, chromedp.Evaluate[int64](`document.documentElement.scrollWidth`)); wide > d.width {
		t.Errorf("%s on %v is %d pixels wide", screen, d, wide)
	}
	if *shots == "" {
		return
	}
	file := filepath.Join(*shots, fmt.Sprintf("support-%s-%d-%s.png", screen, d.width, d.scheme))
	if err := os.WriteFile(file, get(t, b, chromedp.FullScreenshot(100)), 0o644); err != nil {
		t.Fatal(err)
	}
}
