package browsertest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/largeapp"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
)

// clippedTexts lists the texts that do not fit into their elements. Commands and tabs may scroll.
const clippedTexts = `[...document.querySelectorAll("main *:not(.sr, .tabs, .cmd code, thead, select, input, svg, svg *)")]
	.filter(e => e.checkVisibility() && getComputedStyle(e).overflow !== "visible")
	.filter(e => e.scrollWidth > e.clientWidth + 1 || e.scrollHeight > e.clientHeight + 1)
	.map(e => e.textContent)`

// TestLargeApplication checks that each page shows long names and errors whole.
func TestLargeApplication(t *testing.T) {
	tier.In(t, tier.Slow)
	db := largeapp.Database(t)
	largeapp.Run(t, db)
	const unwanted = "CustomerLoyaltyProgrammeMembershipTierRecalculationRequestedV2"
	db.Exec(t, "SELECT events.publish('invoice', 1, $1)", unwanted)
	db.Exec(t, "SELECT events.schedule('remind/1', now() + '1h', 'invoice', 1, $1)", largeapp.FailingType)
	until(t, "the event without a subscriber is dead", func() bool {
		o, err := status.Look(t.Context(), db.Pool)
		return err == nil && o.Dead > largeapp.FailedEvents && len(o.Workers.Owners) == 3
	})

	b := open(t, console.Config{DB: db.Pool, Actions: true})
	linkOn := func(path, selector string) string {
		b.do(t, b.to(path))
		return get(t, b, chromedp.Evaluate[string](fmt.Sprintf(`document.querySelector(%q).getAttribute("href")`, selector)))
	}
	subscriber := "subscriber?name=" + largeapp.DeadSubscriber
	failure := []string{largeapp.FailingType, largeapp.DeadSubscriber, largeapp.DeadError}
	for _, page := range []struct {
		name, path string
		want       []string
	}{
		{"index", "", []string{largeapp.DeadError, largeapp.RetryError}},
		{"events", "events", []string{unwanted}},
		{"aggregate", "events?state=all&aggregate=invoice/1", append(failure, largeapp.RetryingSubscriber)},
		{"dead", "events?state=dead", failure},
		{"retrying", "events?state=retrying&type=" + largeapp.FailingType + "&subscriber=" + largeapp.RetryingSubscriber, []string{largeapp.RetryError}},
		{"event", "event?id=1", failure},
		{"unwanted", linkOn("events?type="+unwanted, ".name a"), []string{unwanted, "outbox run"}},
		{"subscriber", subscriber, failure},
		{"failures", linkOn(subscriber, ".error-classes a"), failure},
		{"catalogue", "catalogue", largeapp.Types()[:largeapp.SeenTypes]},
		{"retry", "confirm?do=retry&state=retrying", []string{largeapp.RetryError}},
		{"discard", "confirm?do=discard&state=dead", []string{largeapp.DeadError}},
		{"pause", "confirm?do=pause&subscriber=" + largeapp.RetryingSubscriber, []string{largeapp.RetryingSubscriber}},
		{"replay", "replay?subscriber=" + largeapp.DeadSubscriber, []string{largeapp.DeadSubscriber}},
		{"scheduled", "scheduled", []string{largeapp.FailingType}},
		{"reminder", "scheduled?key=remind/1", []string{largeapp.FailingType}},
	} {
		b.do(t, b.to(page.path))
		for _, width := range []int64{390, 768, 1366} {
			t.Run(fmt.Sprint(page.name, "-", width), func(t *testing.T) {
				b.setViewport(t, width, false)
				b.wantLegible(t, width, page.want)
			})
		}
	}

	b.do(t, b.to("event?id=1"))
	b.wantText(t, ".unconcerned summary", "37")
	b.do(t, b.to(""))
	first := b.textOf(t, ".subs tbody tr:nth-child(1)") + b.textOf(t, ".subs tbody tr:nth-child(2)")
	if !strings.Contains(first, largeapp.DeadSubscriber) || !strings.Contains(first, largeapp.RetryingSubscriber) {
		t.Errorf("the first subscribers are %q, want the two that fail", first)
	}
	b.do(t, b.to("catalogue"))
	first = b.textOf(t, ".types tbody tr:nth-child(1)") + b.textOf(t, ".types tbody tr:nth-child(2)")
	if !strings.Contains(first, largeapp.FailingType) {
		t.Errorf("the first types are %q, want the one that fails among them", first)
	}
	b.wantNoErrors(t, "the large application")
}

// wantLegible checks that the page has the texts, cuts nothing off, and fits into width.
func (b *browser) wantLegible(t *testing.T, width int64, texts []string) {
	t.Helper()
	shown := b.textOf(t, "main")
	for _, text := range texts {
		if !strings.Contains(shown, text) {
			t.Errorf("the page does not show %q", text)
		}
	}
	if strings.Contains(shown, "`") {
		t.Error("the page has a backtick, want commands as code")
	}
	if clipped := get(t, b, chromedp.Evaluate[[]string](clippedTexts)); len(clipped) > 0 {
		t.Errorf("%d texts are cut off, want none; the first is %q", len(clipped), clipped[0])
	}
	if wide := get(t, b, chromedp.Evaluate[int64](`document.documentElement.scrollWidth`)); wide > width {
		t.Errorf("the page is %d pixels wide, want at most %d", wide, width)
	}
	if *shots == "" {
		return
	}
	file := filepath.Join(*shots, "large-"+filepath.Base(t.Name())+".png")
	if err := os.WriteFile(file, get(t, b, chromedp.FullScreenshot(100)), 0o644); err != nil {
		t.Fatal(err)
	}
}
