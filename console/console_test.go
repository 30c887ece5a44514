package console_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/internal/operate/status"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

// site is a console that a service has mounted.
type site struct {
	*httptest.Server
	db  *pgtest.DB
	log bytes.Buffer
	// hurried gives each request so little time that a scan pauses after its first step.
	hurried bool
}

func open(t *testing.T, change func(*console.Config)) *site {
	t.Helper()
	return openOn(t, pgtest.Database(t), change)
}

func openOn(t *testing.T, db *pgtest.DB, change func(*console.Config)) *site {
	t.Helper()
	s := &site{db: db}
	cfg := console.Config{DB: s.db.Pool, Actions: true, Log: zerolog.New(&s.log), User: func(*http.Request) string { return "ana" }}
	if change != nil {
		change(&cfg)
	}
	c, err := console.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/ops/outbox/", func(w http.ResponseWriter, r *http.Request) {
		if s.hurried {
			ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
			defer cancel()
			r = r.WithContext(ctx)
		}
		http.StripPrefix("/ops/outbox", c).ServeHTTP(w, r)
	})
	s.Server = httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s
}

// request sends a request, follows redirects, and returns the final response.
func (s *site) request(t *testing.T, method, path string, form url.Values, header ...string) (code int, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, s.URL+"/ops/outbox/"+path, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	if method == "POST" {
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	response, err := s.Client().Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// shows fails the test unless the page at path loads and contains each text in want.
func (s *site) shows(t *testing.T, path string, want ...string) string {
	t.Helper()
	code, body := s.request(t, "GET", path, nil)
	if code != http.StatusOK {
		t.Errorf("%s: %d", path, code)
	}
	for _, text := range want {
		if !strings.Contains(body, text) {
			t.Errorf("%s does not have %q: %s", path, text, body)
		}
	}
	return body
}

func (s *site) add(t *testing.T, eventType, set string) (id int64) {
	t.Helper()
	err := s.db.Pool.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', $1, $2, '{"version": 1, "data": {"secret": 42}}') RETURNING id`,
		uuid.UUID{1}, eventType).Scan(&id)
	if err == nil && set != "" {
		_, err = s.db.Pool.Exec(t.Context(), "UPDATE events.outbox SET "+set+" WHERE id = $1", id)
	}
	if err != nil {
		t.Fatal(err)
	}
	return id
}

const (
	retrying = "retry_count = 1, last_error = '503 Service Unavailable', next_retry_at = now() + interval '1 hour'"
	dead     = "retry_count = 10, last_error = '422 no', next_retry_at = 'infinity'"

	hugePayload = "payload = jsonb_build_object('version', 1, 'data', repeat('<b>', 1700000))"
)

// hidden returns the hidden fields of the form on a page.
func hidden(body string) url.Values {
	v := url.Values{}
	for _, m := range regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)">`).FindAllStringSubmatch(body, -1) {
		v.Add(m[1], strings.NewReplacer("&#43;", "+", "&#34;", `"`, "&amp;", "&").Replace(m[2]))
	}
	return v
}

func (s *site) state(t *testing.T, id int64) states.State {
	t.Helper()
	events, err := inspect.Read(t.Context(), s.db.Pool, []int64{id})
	if err != nil {
		t.Fatal(err)
	}
	if len(events) == 0 {
		return "gone"
	}
	return events[0].State
}

func TestPages(t *testing.T) {
	t.Parallel()
	s := open(t, func(c *console.Config) { c.Label = "production" })
	s.shows(t, "", nobodyRuns, "outbox run --group relay --sink", "production")
	s.shows(t, "events", emptyState)
	s.shows(t, "catalogue", emptyState)

	failing := s.add(t, "Paid", retrying)
	held := s.add(t, "Sent", "")
	given := s.add(t, "Lost", dead)
	wantNumbers(t, s.shows(t, "events?state=retrying", "503 Service Unavailable", "confirm?do=retry"), listHead, "1")
	s.shows(t, "events?state=held", fmt.Sprintf(`<a href="event?id=%d">`, failing))
	s.shows(t, "events?error-contains=none", emptyState)
	wantNumbers(t, s.shows(t, fmt.Sprintf("event?id=%d", failing), `value="retry"`, `<span class="n">42</span>`), summary, "1")
	wantNumbers(t, s.shows(t, fmt.Sprintf("event?id=%d", held), `class="state held"`), summary, fmt.Sprint(failing))
	s.shows(t, fmt.Sprintf("events?find=%d", given), "<h1>Lost</h1>")
}

func TestFind(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	id := s.add(t, "Paid", "")
	d, err := inspect.Show(t.Context(), s.db.Pool, id)
	if err != nil {
		t.Fatal(err)
	}
	s.shows(t, "events?find="+d.PublicID.String(), "<h1>Paid</h1>")
	s.shows(t, "events?find=order/"+d.AggregateID.String(), listHead, "Paid")
	for _, text := range []string{"4711", uuid.NewString(), "order/" + uuid.NewString(), "%3Cscript%3E"} {
		if code, body := s.request(t, "GET", "events?find="+text, nil); code != http.StatusNotFound || strings.Contains(body, "<script>") {
			t.Errorf("%s: %d %s", text, code, body)
		}
	}
}

// TestPaging goes through a list in both directions.
func TestPaging(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 60 {
		s.add(t, "Paid", retrying)
	}
	row := regexp.MustCompile(`<th role="rowheader" scope="row" class="name"><a href="event\?id=(\d+)"`)
	link := regexp.MustCompile(`<a class="button" href="([^"]+)" rel="(prev|next)">`)
	walk := func(path, rel string) (ids []string, last string) {
		for range 10 {
			body := s.shows(t, path)
			for _, m := range row.FindAllStringSubmatch(body, -1) {
				ids = append(ids, m[1])
			}
			last = path
			path = ""
			for _, m := range link.FindAllStringSubmatch(body, -1) {
				if m[2] == rel {
					path = strings.ReplaceAll(m[1], "&amp;", "&")
				}
			}
			if path == "" {
				break
			}
		}
		return ids, last
	}
	ids, last := walk("events?state=retrying", "next")
	if len(ids) != 60 || ids[0] != "60" || ids[59] != "1" {
		t.Errorf("down: %v", ids)
	}
	if back, _ := walk(last, "prev"); len(back) != 60 || back[9] != "1" || back[10] != "35" {
		t.Errorf("back: %v", back)
	}
}

func TestActions(t *testing.T) {
	t.Parallel()
	s := open(t, nil)

	t.Run("retry all that match, and no others", func(t *testing.T) {
		first := s.add(t, "Paid", retrying)
		second := s.add(t, "Paid", retrying)
		page := s.shows(t, "confirm?do=retry&state=retrying", "503 Service Unavailable", "outbox events retry --all --state retrying")
		wantNumbers(t, page, heading, "2")
		later := s.add(t, "Paid", retrying)
		page = s.submit(t, hidden(page), `<progress value="0" max="2"`)
		wantIn(t, page, lead, "ana")
		var due []int64
		if err := s.db.Pool.QueryRow(t.Context(), "SELECT array_agg(id ORDER BY id) FROM events.outbox WHERE next_retry_at <= now()").Scan(&due); err != nil || fmt.Sprint(due) != fmt.Sprint([]int64{first, second}) {
			t.Errorf("due: %v, want %d and %d, not %d (%v)", due, first, second, later, err)
		}
		if !strings.Contains(s.log.String(), `"action":"retry","by":"ana","about":"retrying events","events":2`) {
			t.Errorf("log: %s", &s.log)
		}
	})

	t.Run("discard what was picked, and type how many", func(t *testing.T) {
		first := s.add(t, "Lost", dead)
		second := s.add(t, "Lost", dead)
		page := s.shows(t, fmt.Sprintf("confirm?do=discard&id=%d&id=%d", first, second))
		wantNumbers(t, page, heading, "2")
		form := hidden(page)
		if code, _ := s.request(t, "POST", "act", form); code != http.StatusBadRequest || s.state(t, first) != states.Dead {
			t.Errorf("without the number: %d, %s", code, s.state(t, first))
		}
		form.Set("typed", "2")
		wantNumbers(t, s.submit(t, form), notice, "2")
		if got := s.state(t, first); got != "gone" {
			t.Errorf("the discarded event is %s", got)
		}
		var kept int
		if err := s.db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox_discarded WHERE id IN ($1, $2)", first, second).Scan(&kept); err != nil || kept != 2 {
			t.Errorf("%d copies, %v", kept, err)
		}
	})

	t.Run("pause and resume", func(t *testing.T) {
		if _, err := s.db.Pool.Exec(t.Context(), "INSERT INTO events.outbox_subscriber (name) VALUES ('a&b')"); err != nil {
			t.Fatal(err)
		}
		page := s.shows(t, "confirm?do=pause&subscriber=a%26b")
		wantIn(t, page, heading, "a&amp;b")
		form := hidden(page)
		wantIn(t, s.submit(t, form), problemOf(status.ProblemPaused), "a&amp;b")
		form.Set("do", "resume")
		wantAbsent(t, s.submit(t, form), problemOf(status.ProblemPaused))
	})

	t.Run("what is wrong changes nothing, and says so", func(t *testing.T) {
		published := s.add(t, "Paid", "published_at = now()")
		for path, want := range map[string]int{
			"confirm?do=retry&id=4711": http.StatusConflict, fmt.Sprintf("confirm?do=retry&id=%d", published): http.StatusConflict, "confirm?do=resend&state=published": http.StatusBadRequest,
			"confirm?do=drop&state=dead": http.StatusBadRequest, "confirm?do=retry&id=x": http.StatusBadRequest, "confirm?do=pause&subscriber=none": http.StatusNotFound,
			"event?id=4711": http.StatusNotFound, "events?state=lost": http.StatusBadRequest, "events?aggregate=order/": http.StatusBadRequest, "events?newer-than=soon": http.StatusBadRequest,
			"action?id=x": http.StatusNotFound, "nowhere": http.StatusNotFound, "events/1": http.StatusNotFound,
		} {
			if code, body := s.request(t, "GET", path, nil); code != want {
				t.Errorf("%s: %d, want %d: %s", path, code, want, body)
			}
		}
		for _, form := range []url.Values{{}, {"do": {"retry"}}, {"do": {"retry"}, "part": {"x"}}, {"do": {"retry"}, "part": {" 1 x"}}, {"do": {"drop"}, "part": {" 1"}}, {"do": {"pause"}, "subscriber": {"none"}}} {
			if code, _ := s.request(t, "POST", "act", form); code < 400 || code > 499 {
				t.Errorf("%v: %d", form, code)
			}
		}
	})
}

func TestAttacks(t *testing.T) {
	t.Parallel()

	t.Run("another origin", func(t *testing.T) {
		t.Parallel()
		s := open(t, nil)
		id := s.add(t, "Paid", dead)
		form := url.Values{"do": {"retry"}, "id": {fmt.Sprint(id)}}
		for _, header := range [][]string{{"Sec-Fetch-Site", "cross-site"}, {"Sec-Fetch-Site", "same-site"}, {"Origin", "https://evil.example"}, {"Origin", "null"}} {
			if code, _ := s.request(t, "POST", "act", form, header...); code != http.StatusForbidden || s.state(t, id) != states.Dead {
				t.Errorf("%s: %d, %s", header, code, s.state(t, id))
			}
		}
		if code, _ := s.request(t, "POST", "act", form, "Sec-Fetch-Site", "same-origin"); code != http.StatusOK || s.state(t, id) != states.Retrying {
			t.Errorf("the same origin: %d, %s", code, s.state(t, id))
		}
	})

	t.Run("a visitor who may only read", func(t *testing.T) {
		t.Parallel()
		s := open(t, func(c *console.Config) { c.Actions = false })
		id := s.add(t, "Paid", dead)
		if body := s.shows(t, fmt.Sprintf("event?id=%d", id), `class="label quiet"`); strings.Contains(body, `value="retry"`) {
			t.Error("it offers what it refuses")
		}
		for method, path := range map[string]string{"POST": "act", "GET": "confirm?do=retry&state=dead"} {
			if code, body := s.request(t, method, path, url.Values{"do": {"retry"}, "id": {fmt.Sprint(id)}}); code != http.StatusForbidden || !strings.Contains(body, "--console-actions") {
				t.Errorf("%s: %d %s", method, code, body)
			}
		}
		if s.state(t, id) != states.Dead {
			t.Error("it was retried")
		}
	})

	t.Run("HTML in every text", func(t *testing.T) {
		t.Parallel()
		s := open(t, func(c *console.Config) { c.Label = "<b>label" })
		const evil = `"><script>alert(1)</script><img src=x onerror=alert(1)> javascript:alert(1)`
		if _, err := s.db.Pool.Exec(t.Context(), `INSERT INTO events.outbox_subscriber (name) VALUES ($1)`, evil); err != nil {
			t.Fatal(err)
		}
		var id int64
		err := s.db.Pool.QueryRow(t.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, last_error, retry_count, next_retry_at)
			VALUES ($1, $2, $1, jsonb_build_object('version', 1, 'data', jsonb_build_object($1::text, $1::text), 'metadata', jsonb_build_object('correlation_id', $1::text)), $1, 1, now()) RETURNING id`, evil, uuid.New()).Scan(&id)
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"", "events", "events?state=retrying&error-contains=" + url.QueryEscape(evil), fmt.Sprintf("event?id=%d", id), "catalogue?subscriber=" + url.QueryEscape(evil), "confirm?do=retry&state=retrying", "confirm?do=pause&subscriber=" + url.QueryEscape(evil)} {
			_, body := s.request(t, "GET", path, nil)
			for _, tag := range []string{"<script>alert", "<img", "<b>", `href="javascript:`} {
				if strings.Contains(body, tag) {
					t.Errorf("%s has %s: %s", path, tag, body)
				}
			}
		}
	})

	t.Run("a payload of 5 MB", func(t *testing.T) {
		t.Parallel()
		s := open(t, nil)
		id := s.add(t, "Paid", hugePayload)
		if body := s.shows(t, fmt.Sprintf("event?id=%d", id), "5,100 kB", fmt.Sprintf("outbox events show %d -o json", id)); len(body) > 8<<20 {
			t.Errorf("%d bytes", len(body))
		}
	})

	t.Run("payloads that nobody is to see", func(t *testing.T) {
		t.Parallel()
		for policy, wants := range map[console.Payloads][2]bool{console.PayloadsHidden: {false, false}, console.PayloadsAsked: {false, true}, console.PayloadsShown: {true, true}} {
			s := open(t, func(c *console.Config) { c.Payloads = policy })
			id := s.add(t, "Paid", "")
			for i, path := range []string{"event?id=%d", "event?id=%d&payload=show"} {
				if _, body := s.request(t, "GET", fmt.Sprintf(path, id), nil); strings.Contains(body, "secret") != wants[i] {
					t.Errorf("%s, %s: %s", policy, path, body)
				}
			}
			if logged := strings.Contains(s.log.String(), "payload_shown"); logged != (policy == console.PayloadsAsked) {
				t.Errorf("%s: %s", policy, &s.log)
			}
		}
	})
}

// TestPrefix opens the console without the slash at the end of its prefix.
func TestPrefix(t *testing.T) {
	t.Parallel()
	c, err := console.New(console.Config{DB: pgtest.Database(t).Pool, CallersAuthenticated: true})
	if err != nil {
		t.Fatal(err)
	}
	w := httptest.NewRecorder()
	http.StripPrefix("/ops/outbox", c).ServeHTTP(w, httptest.NewRequest("GET", "/ops/outbox?x", nil))
	if w.Code != http.StatusPermanentRedirect || w.Header().Get("Location") != "outbox/" {
		t.Errorf("%d %s", w.Code, w.Header().Get("Location"))
	}
	if _, err := console.New(console.Config{Payloads: "some"}); err == nil || !strings.Contains(err.Error(), "DB") || !strings.Contains(err.Error(), "Payloads") {
		t.Error(err)
	}
}

// TestDatabaseAway checks that the page explains an unreachable database.
func TestDatabaseAway(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.db.Pool.Exec(ctx, "DROP SCHEMA events CASCADE"); err != nil {
		t.Fatal(err)
	}
	if code, body := s.request(t, "GET", "", nil); code != http.StatusServiceUnavailable || !strings.Contains(body, "does not exist") {
		t.Errorf("%d %s", code, body)
	}
}

func TestOwnKeys(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `SELECT events.publish('order', k, 'OrderPaid') FROM unnest('{17, <b>a/b, ord_9}'::text[]) k;
		INSERT INTO events.outbox_type VALUES ('OrderPaid', '{order}', '{}', '{}', '{}')`)
	s.shows(t, "events", ">order/17<", ">order/&lt;b&gt;a/b<")
	s.shows(t, "event?id=1", "order/17")
	for text, shown := range map[string]string{" order/17 ": "order/17", "order/<b>a/b": "order/&lt;b&gt;a/b", "ord_9": "order/ord_9"} {
		s.shows(t, "events?find="+url.QueryEscape(text), ">"+shown+"<", `value="`+shown+`"`)
	}
	for _, text := range []string{"order/18", "order/", "order%00/%ff"} {
		if code, _ := s.request(t, "GET", "events?find="+text, nil); code != http.StatusNotFound {
			t.Errorf("%s: %d", text, code)
		}
	}
}

func TestAgesAreReadLikeFlags(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	link := fmt.Sprint("event?id=", s.add(t, "Paid", ""))
	for _, age := range []string{"", "0", "0d", "30D", "2+weeks", "1h0m0s"} {
		s.shows(t, "events?newer-than="+age, link)
	}
}

func TestNotFoundLeadsBack(t *testing.T) {
	t.Parallel()
	code, body := open(t, nil).request(t, "GET", "events/17", nil)
	links := regexp.MustCompile(`(?:href|src|action)="([^#"][^"]*)"`).FindAllStringSubmatch(body, -1)
	if code != http.StatusNotFound || len(links) == 0 {
		t.Fatal(code, body)
	}
	for _, link := range links {
		if !strings.HasPrefix(link[1], "../") && !strings.HasPrefix(link[1], "data:") {
			t.Errorf("%s leads to below events/", link[0])
		}
	}
}

func TestErrorsWithoutRecordedAttempts(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.shows(t, fmt.Sprint("event?id=", s.add(t, "Paid", dead)), "422 no")
	id := s.add(t, "Paid", "published_at = now()")
	s.db.Exec(t, `INSERT INTO events.outbox_owed
		SELECT id, 'mail', aggregate_type, aggregate_id, false, 10, '410 gone', 'infinity' FROM events.outbox WHERE id = $1`, id)
	s.shows(t, fmt.Sprint("event?id=", id), "410 gone")
}
