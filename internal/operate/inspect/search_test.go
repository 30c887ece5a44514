package inspect_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/lab/testrig/fixture"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/search"
	"github.com/outbox/outbox/internal/operate/states"
)

func byData(conditions ...string) search.Query { return search.Query{Data: conditions} }

func addPayload(t *testing.T, db *pgtest.DB, payload string) int64 {
	t.Helper()
	return fixture.QueryValue[int64](t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, published_at)
		VALUES ('order', gen_random_uuid(), 'Placed', $1::text::jsonb, now()) RETURNING id`, payload)
}

// searchToEnd reads all pages of a search, and returns the matching ids in ascending order.
func searchToEnd(t *testing.T, db *pgtest.DB, f inspect.Filter, q search.Query) (ids []int64) {
	t.Helper()
	page := states.Page{Limit: 3, Newest: true}
	for {
		found, err := inspect.Scan{Filter: f, Query: q, Page: page, Continue: always}.Fill(t.Context(), db.Pool)
		if err != nil {
			t.Fatalf("%q: %v", q, err)
		}
		for _, e := range found.Events {
			ids = slices.Insert(ids, 0, e.ID)
		}
		if found.Next == nil {
			return ids
		}
		page.After = found.Next
	}
}

func TestSearchMatches(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	payloads := []string{
		1:  `{"version": 1, "data": {"id": 17, "paid": true}, "metadata": {"correlation_id": "req-1"}}`,
		2:  `{"version": 2, "data": {"id": "17", "paid": null}, "metadata": {"correlation_id": "req-12"}}`,
		3:  `{"version": 1, "data": {"id": 170, "customer": {"id": 17.0}}, "metadata": {"correlation_id": 5}}`,
		4:  `{"id": 17, "metadata": {"correlation_id": "req-1"}}`,
		5:  `{"version": 1.0, "data": {"id": 17}, "metadata": {"correlation_id": "req-1"}}`,
		6:  `{"version": "1", "data": {"id": 17}, "metadata": {"correlation_id": "req-1"}}`,
		7:  `{"version": 1, "data": {"items": [{"sku": "A"}, 3, {"sku": "B"}], "tags": [{}, 1, "x"]}}`,
		8:  `{"version": 1, "data": {"id": 9007199254740993}}`,
		9:  `{"version": 1, "data": {"id": 9007199254740992}}`,
		10: `{"version": 1, "data": {"id": "017", "a.b": "x=y z", "이름": "", "hash": "1e999999"}}`,
		11: `[{"id": 17}, "data"]`,
		12: `"data"`,
		13: `null`,
	}
	for _, payload := range payloads[1:] {
		addPayload(t, db, payload)
	}
	for _, tt := range []struct {
		query search.Query
		want  []int64
	}{
		{byData("id=17"), []int64{1, 2, 4, 11}},
		{byData(` id = "17" `), []int64{2}},
		{byData("id=017"), []int64{10}},
		{byData("id=9007199254740993"), []int64{8}},
		{byData("customer.id=17"), []int64{3}},
		{byData("data.id=17"), []int64{5, 6}},
		{byData("id=17", "paid=true"), []int64{1}},
		{byData("paid=null"), []int64{2}},
		{byData("items.sku=A", "items.sku=B", "tags=x"), []int64{7}},
		{byData("items.sku=a"), nil},
		{byData("*=17"), nil},
		{byData(`"a.b"=x=y z`, `이름=""`, "hash=1e999999"), []int64{10}},
		{search.Query{CorrelationID: "req-1"}, []int64{1}},
		{search.Query{CorrelationID: "5"}, nil},
		{search.Query{CorrelationID: "req-12", Data: []string{"id=17"}}, []int64{2}},
	} {
		if got := searchToEnd(t, db, inspect.Filter{}, tt.query); !slices.Equal(got, tt.want) {
			t.Errorf("%q finds %v, want %v", tt.query, got, tt.want)
		}
	}
}

// A condition can contain personal data, so a validation error must not repeat it.
func TestSearchRefusesWithoutQuoting(t *testing.T) {
	t.Parallel()
	for condition, want := range map[string]string{
		"secret":           "PATH=VALUE",
		"=secret":          "PATH=VALUE",
		"a..b=secret":      "PATH=VALUE",
		"secret=":          "is missing",
		"a[0]=secret":      "brackets",
		"a!=secret":        "single =",
		"a==secret":        "single =",
		`a="secret`:        "JSON string",
		`a="secret\u0000"`: "NUL",
		"a=secret\xff":     "UTF-8",

		"a=" + strings.Repeat("secret", 400): "longer",
	} {
		err := byData(condition).Validate()
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %q", condition, err, want)
		}
	}
}

// For any filter, Search returns exactly those events of List whose data matches the query.
func TestSearchAgreesWithList(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail'), ('stock')")
	for aggregate := range byte(4) {
		for _, state := range []string{fixture.IsPublished, fixture.IsDead, fixture.IsPending, fixture.IsRetrying, fixture.IsPending, fixture.IsPublished + ", last_error = 'refused'"} {
			fixture.AddEvent(t, db, aggregate, state)
		}
		for _, why := range []string{fixture.OwedDead, fixture.OwedWaiting, fixture.OwedRetrying} {
			fixture.AddOwedRow(t, db, fixture.AddEvent(t, db, 10+aggregate, fixture.IsPending), "mail", why)
		}
	}
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'invoice', $1, 'Sent', '{}', now() - interval '2 hours' FROM generate_series(1, 2)`, uuid.UUID{1})
	db.Exec(t, "UPDATE events.outbox SET payload = jsonb_build_object('odd', id % 2)")
	shared := uuid.NullUUID{UUID: uuid.UUID{1}, Valid: true}
	if got := searchToEnd(t, db, inspect.Filter{AggregateID: shared}, byData("odd=1")); !slices.Equal(got, []int64{11, 13, 15, 37}) {
		t.Errorf("an id that two types of aggregates have: %v", got)
	}
	for _, f := range []inspect.Filter{
		{},
		{EventType: "Sent"},
		{Subscriber: "mail"},
		{ErrorContains: "REFUSED"},
		{OlderThan: time.Hour},
		{NewerThan: time.Hour},
		{AggregateType: "invoice"},
		{AggregateID: shared},
		{AggregateType: "order", AggregateID: shared, Subscriber: "stock"},
		{AggregateID: uuid.NullUUID{UUID: uuid.Max, Valid: true}},
	} {
		for _, state := range states.States {
			f.State = state
			if f.Validate() != nil {
				continue
			}
			list, err := inspect.List(t.Context(), db.Pool, f, states.Page{Limit: 100})
			if err != nil {
				t.Fatal(err)
			}
			var want []int64
			for _, e := range list.Events {
				if e.ID%2 == 1 {
					want = append(want, e.ID)
				}
			}
			if got := searchToEnd(t, db, f, byData("odd=1")); !slices.Equal(got, want) {
				t.Errorf("%s: found %v, want %v", f, got, want)
			}
		}
	}
}

// Whichever limit ends a step, the next step resumes without skipping or repeating an event.
func TestSearchSteps(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'order', gen_random_uuid(), 'Placed', jsonb_build_object('n', i % 3, 'text', repeat('x', 300000)), to_timestamp(i)
		FROM generate_series(1, 7) i`)
	for _, tt := range []struct {
		limit   string
		page    int
		events  int64
		timeout time.Duration
		want    []int64 // how many events each step searches
	}{
		{"none", 9, 100, time.Hour, []int64{7}},
		{"page", 1, 100, time.Hour, []int64{2, 3, 2}},
		{"events", 9, 3, time.Hour, []int64{3, 3, 1}},
		{"timeout", 9, 100, -time.Hour, []int64{1, 1, 1, 1, 1, 1, 1}},
	} {
		page := states.Page{Limit: tt.page, Newest: true}
		reached := int64(8)
		var ids []int64
		for i, want := range tt.want {
			found, err := inspect.SearchWithin(t.Context(), db.Pool, inspect.Filter{}, byData("n=0"), page, tt.events, tt.timeout)
			reached -= want
			if err != nil || found.Searched != want || found.Reached.Unix() != reached ||
				(found.Next == nil) != (reached == 1) {
				t.Fatalf("limit %s, step %d: %+v, %v", tt.limit, i, found, err)
			}
			for _, e := range found.Events {
				ids = append(ids, e.ID)
			}
			page.After = found.Next
		}
		if !slices.Equal(ids, []int64{6, 3}) {
			t.Errorf("limit %s: found %v", tt.limit, ids)
		}
	}
}

// PostgreSQL accepts every condition that passes Validate, and quoting makes any name and value
// searchable.
func FuzzSearchCondition(f *testing.F) {
	f.Add("a.b", "-1.5e999")
	f.Add(`a" || true || $."b`, `'); --\`)
	f.Add("$v0\\\x1b\u2028", "<😀>\n")
	f.Add(`"\ud800"`, `"\ud800"`)
	f.Add(strings.Repeat("a.", 1000)+"a", "1")
	db := pgtest.Database(f)
	f.Fuzz(func(t *testing.T, name, text string) {
		db.Exec(t, "DELETE FROM events.outbox")
		addPayload(t, db, "{}")
		plain := byData(name + "=" + text)
		if plain.Validate() == nil && searchToEnd(t, db, inspect.Filter{}, plain) != nil {
			t.Errorf("%q matches an empty object", plain)
		}
		quotedName, _ := json.Marshal(name)
		quotedText, _ := json.Marshal(text)
		condition := string(quotedName) + "=" + string(quotedText)
		if strings.ContainsRune(name+text, 0) || len(condition) > 2048 {
			return
		}
		id := addPayload(t, db, "{"+string(quotedName)+":"+string(quotedText)+"}")
		if got := searchToEnd(t, db, inspect.Filter{}, byData(condition)); !slices.Equal(got, []int64{id}) {
			t.Errorf("%s finds %v, want %d", condition, got, id)
		}
	})
}
