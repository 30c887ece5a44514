package bench

import (
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/console"
)

// consoleRequest is a page to request, and a text that the response must contain.
type consoleRequest struct{ name, path, want string }

func consoleRequests(b *testing.B, pool *pgxpool.Pool) []consoleRequest {
	b.Helper()
	id := func(sql string) (id string) {
		if err := pool.QueryRow(b.Context(), "SELECT ("+sql+")::text").Scan(&id); err != nil {
			b.Fatal(err)
		}
		return id
	}
	old := id("SELECT id FROM events.outbox WHERE event_type = 'order.paid' AND occurred_at > now() - interval '20 days' ORDER BY occurred_at LIMIT 1")
	const (
		rows      = `class="table events"`
		none      = `class="empty"`
		step      = "Searched "
		unknownID = "11111111-1111-5111-8111-111111111111"
		miss      = "events?data=customer_id=none"
	)
	subscriber, _ := getPage(b, newConsole(b, pool), "subscriber?name=mail", "failures?")
	failures := html.UnescapeString(regexp.MustCompile(`failures\?[^"]+`).FindString(subscriber))
	return []consoleRequest{
		{"overview", "", "mail"},
		{"catalogue", "catalogue", "order.placed"},
		{"subscriber/failing", "subscriber?name=mail", "503"},
		{"subscriber/named", "subscriber?name=billing/ledger", "ledger"},
		{"subscriber/failures", failures, "503"},
		{"subscriber/replay", "replay?subscriber=mail", "Replay events"},
		{"scheduled/one", "scheduled?key=" + id("SELECT min(key) FROM events.outbox_scheduled"), "remind/"},
		{"scheduled/all", "scheduled", "remind/"},
		{"scheduled/miss", "scheduled?key-prefix=none", none},

		{"event/old", "event?id=" + old, "order.paid"},
		{"event/new", "event?id=" + id("SELECT max(id) FROM events.outbox"), "order.paid"},
		{"event/retrying", "event?id=" + id("SELECT max(outbox_id) FROM events.outbox_owed"), "503"},
		{"event/dead", "event?id=" + id("SELECT min(outbox_id) FROM events.outbox_owed"), "422"},
		{"event/large", "event?id=" + id("SELECT min(id + 0) FROM events.outbox WHERE aggregate_type = 'scan'"), "scan"},

		{"list/all", "events", rows},
		{"list/deep", "events?after=" + old, rows},
		{"list/pending", "events?state=pending", rows},
		{"list/held", "events?state=held", rows},
		{"list/retrying", "events?state=retrying", rows},
		{"list/dead", "events?state=dead", rows},
		{"list/published", "events?state=published", rows},
		{"list/subscriber", "events?subscriber=billing/ledger", rows},
		{"list/aggregate", "events?aggregate=order/17", rows},
		{"list/aggregate-miss", "events?aggregate=" + unknownID, none},
		{"list/type-miss", "events?type=none", none},
		{"list/error-miss", "events?state=dead&error-contains=none", none},

		{"confirm/retry", "confirm?do=retry&state=retrying", `action="act"`},
		{"confirm/discard", "confirm?do=discard&state=dead", `action="act"`},
		{"confirm/pause", "confirm?do=pause&subscriber=mail", `action="act"`},
		{"confirm/replay", "confirm?do=replay&subscriber=mail&since=30d", `action="act"`},
		{"confirm/replay-all", "confirm?do=replay&subscriber=billing/ledger&since=2000-01-01", "eplay"},

		{"search/hit", "events?find=customer_id=4999", rows},
		{"search/full-page", "events?data=items.sku=B", rows},
		{"search/miss", miss, step},
		{"search/correlation", "events?find=req-99999", rows},
		{"search/unknown-uuid", "events?find=" + unknownID, step},
		{"search/deep", miss + "&after=" + old, step},
		{"search/large", miss + "&after=" + id("SELECT max(id + 0) FROM events.outbox WHERE aggregate_type = 'scan'"), step},
		{"search/dead", miss + "&state=dead&type=order.placed", step},
		{"search/pending", miss + "&state=pending", step},
		{"search/subscriber", miss + "&subscriber=billing/ledger", step},
		{"search/aggregate", "events?data=currency=EUR&aggregate=order/17", rows},
		{"search/combined", "events?data=currency=EUR&data=items.sku=B&type=order.placed&newer-than=24h&error-contains=none", step},
	}
}

func BenchmarkConsole(b *testing.B) {
	skipIfShort(b)
	pool := agedInTrouble(b, eventsOr(b, 10_000_000))
	for _, r := range consoleRequests(b, pool) {
		b.Run(r.name, func(b *testing.B) { timePage(b, pool, r) })
	}
	b.Run("search/to-the-end", func(b *testing.B) { timeWholeSearch(b, pool) })
}

func timePage(b *testing.B, pool *pgxpool.Pool, r consoleRequest) {
	b.Helper()
	var cold, slowest time.Duration
	for b.Loop() {
		c := newConsole(b, pool)
		_, took := getPage(b, c, r.path, r.want)
		cold = max(cold, took)
		for range 5 {
			_, took = getPage(b, c, r.path, r.want)
			slowest = max(slowest, took)
		}
	}
	b.ReportMetric(cold.Seconds()*1000, "cold-ms")
	b.ReportMetric(slowest.Seconds()*1000, "max-ms")
	b.ReportMetric(0, "ns/op")
}

var furtherBack = regexp.MustCompile(`href="([^"]+)">Search further back`)

func timeWholeSearch(b *testing.B, pool *pgxpool.Pool) {
	b.Helper()
	c := newConsole(b, pool)
	var slowest time.Duration
	var steps int
	for b.Loop() {
		path := "events?data=customer_id=none"
		for {
			body, took := getPage(b, c, path, "Searched ")
			slowest = max(slowest, took)
			steps++
			link := furtherBack.FindStringSubmatch(body)
			if link == nil {
				break
			}
			path = html.UnescapeString(link[1])
		}
	}
	b.ReportMetric(slowest.Seconds()*1000, "max-ms")
	b.ReportMetric(float64(steps)/float64(b.N), "steps")
}

func newConsole(b *testing.B, pool *pgxpool.Pool) *console.Console {
	b.Helper()
	c, err := console.New(console.Config{DB: pool, CallersAuthenticated: true, Actions: true})
	if err != nil {
		b.Fatal(err)
	}
	return c
}

// getPage requests a page, checks that it contains want, and returns its body and response time.
func getPage(b *testing.B, c *console.Console, path, want string) (string, time.Duration) {
	b.Helper()
	response := httptest.NewRecorder()
	began := time.Now()
	c.ServeHTTP(response, httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/"+path, http.NoBody))
	took := time.Since(began)
	body := response.Body.String()
	answered := response.Code == http.StatusOK || response.Code == http.StatusNotFound && strings.Contains(path, "find=")
	if !answered || !strings.Contains(body, want) {
		b.Fatalf("%s: status %d, want a page with %q:\n%s", path, response.Code, want, body)
	}
	return body, took
}
