package publish_test

import (
	"encoding/json"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/outboxtest"
	"github.com/outbox/outbox/sink/cloudevent"
)

func attribute(name, value string) outbox.Attributes { return outbox.Attributes("").With(name, value) }

// manyAttributes returns n attributes with names of one letter.
func manyAttributes(n int, value string) (a outbox.Attributes) {
	for i := range n {
		a = a.With(string(rune('a'+i)), value)
	}
	return a
}

// wantSent checks that both modes of CloudEvents add exactly the given attributes to a message.
func wantSent(t rapid.TB, attributes outbox.Attributes) {
	t.Helper()
	headers := cloudevent.NewHeaders("cloudEvents:") // the longest prefix
	render := func(a outbox.Attributes) map[string]string {
		e := &event.Event{Metadata: event.Metadata{Attributes: a}}
		sent := map[string]string{}
		headers.Each("/shop", e, func(name, value string) { sent[name] += value })
		if err := json.Unmarshal(cloudevent.Append(nil, "/shop", e), &sent); err != nil {
			t.Fatal(err)
		}
		return sent
	}
	want := render("")
	for name := range attributes.All() {
		want[name] = attributes.Get(name)
		want["cloudEvents:"+name] = attributes.Get(name)
	}
	if got := render(attributes); !maps.Equal(got, want) {
		t.Errorf("sent %q, want %q", got, want)
	}
}

// Go and SQL accept the same attributes and store them alike, and sinks send all that is stored.
func TestAttributeRules(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	publish := func(tb rapid.TB, a outbox.Attributes) (stored outbox.Attributes, goErr, sqlErr error) {
		m := placed(nil)
		m.Attributes = a
		goID, goErr := outbox.PublishWithoutTransaction(t.Context(), db.Pool, m)
		var sqlID int64
		sqlErr = db.Pool.QueryRow(t.Context(), "SELECT events.publish('a', 1, 'E', attributes => $1::text::jsonb)", string(a)).Scan(&sqlID)
		if goErr != nil || sqlErr != nil {
			if !errors.Is(goErr, outbox.ErrInvalidMessage) || sqlErr == nil {
				tb.Errorf("%q: Go: %v; SQL: %v", a, goErr, sqlErr)
			}
			return "", goErr, sqlErr
		}
		stored = metadataOf(t, db.Pool, goID).Attributes
		if bySQL := metadataOf(t, db.Pool, sqlID).Attributes; stored != bySQL {
			tb.Errorf("Go stores %s, and SQL %s", stored, bySQL)
		}
		wantSent(tb, stored)
		return stored, nil, nil
	}

	for given, want := range map[outbox.Attributes]outbox.Attributes{
		`null`:                  "",
		` {"a": null, "b": ""}`: "",
		`{"a": 9007199254740993, "b": true, "c": "null"}`: `{"a": "9007199254740993", "b": "true", "c": "null"}`,
		attribute("abcdefghij0123456789", `"\ 한%41<`):     `{"abcdefghij0123456789": "\"\\ 한%41<"}`,
	} {
		got, err, _ := publish(t, given)
		if got != want || err != nil {
			t.Errorf("%s: stored %s, want %s: %v", given, got, want, err)
		}
	}
	largest := manyAttributes(16, strings.Repeat("€", 21))
	_, err, _ := publish(t, largest)
	expect.NoError(t, err)

	refused := map[outbox.Attributes]string{
		`"{}"`:                  "not a JSON object",
		`[]`:                    "not a JSON object",
		`{"a": {}}`:             "must be a string",
		attribute("a", " b"):    "with a space",
		attribute("a", "\xff"):  "UTF",
		manyAttributes(17, "v"): "more than 16",
		largest.With("a", strings.Repeat("x", 64)): "more than 1024",
		outbox.Attributes("a=b").With("c", "d"):    "invalid",
	}
	for _, name := range []string{"", "Tenant", "tenant_id", "1a", "é", "a\n", "a: b", strings.Repeat("a", 21)} {
		refused[attribute(name, "v")] = "not a valid name"
	}
	for _, r := range "\t\r\n\x1b\x7f\u0080\u009f\ufdd0\ufdef\ufffe\uffff\U0001fffe\U0010ffff" {
		refused[attribute("a", "é"+string(r)+"b")] = "control character"
	}
	own := cloudevent.NewHeaders("")
	received := event.Metadata{Attributes: `{"subject":"s","datacontenttype":"t","aggregatekey":"k","dataschema":"d"}`}
	own.Each("", &event.Event{Metadata: received}, func(name, _ string) { refused[attribute(name, "v")] = "reserved" })
	refused[attribute("data", "v")] = "reserved"
	refused[attribute("datacontenttype", "v")] = "reserved"
	for given, want := range refused {
		_, goErr, sqlErr := publish(t, given)
		wantText(t, goErr, want)
		wantText(t, sqlErr, want)
	}

	rapid.Check(t, func(t *rapid.T) {
		values := rapid.MapOfN(rapid.StringMatching(`[a-z][a-z0-9]{0,20}`), rapid.String(), 1, 3).Draw(t, "values")
		var given outbox.Attributes
		for name, value := range values {
			given = given.With(name, value)
		}
		stored, err, _ := publish(t, given)
		for name, value := range values {
			if err == nil && stored.Get(name) != value {
				t.Errorf("%s became %s", given, stored)
			}
		}
	})
}

func TestEveryWayToPublishHasAttributes(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	// The attributes of the event being handled are not inherited.
	ctx := event.NewContext(t.Context(), &event.Event{Metadata: event.Metadata{Attributes: `{"foreign":"x"}`}})
	for _, name := range []string{"tenant", "actor", "region"} {
		ctx = outbox.WithAttribute(ctx, name, "outer")
	}
	ctx = outbox.WithAttribute(ctx, "tenant", "äcme")
	m := booked.Message(1, 7).WithAttribute("actor", "bo").WithAttribute("region", "")
	const want = `{"actor": "bo", "tenant": "äcme"}`

	expect.NoError(t, pgx.BeginFunc(ctx, db.Pool, func(tx pgx.Tx) error {
		_, err := outbox.Publish(ctx, tx, m)
		expect.NoError(t, err)
		_, err = outbox.PublishBatch(ctx, tx, []outbox.Message{m})
		expect.NoError(t, err)
		send(t, tx, batchOf(ctx, t, m))
		return outbox.Schedule(ctx, tx, "", time.Unix(1, 0), m)
	}))
	db.Exec(t, "SELECT events.publish('kontö', 1, 'Booked', '7', attributes => $1)", want)
	db.Exec(t, "SELECT events.schedule(NULL, now(), 'kontö', 1, 'Booked', '7', attributes => $1)", want)
	for _, attributes := range []string{`{"replaced": 1}`, want} {
		db.Exec(t, "SELECT events.schedule('k', now(), 'kontö', '1', 'Booked', '7', attributes => $1)", attributes)
	}
	db.Exec(t, "SELECT events.outbox_move_due()")
	wantEvents(t, db.Pool, 7)
	for id := range int64(7) {
		got, err := event.ParseEnvelope([]byte(read(t, db.Pool, id+1).payload))
		if err != nil || got.Metadata.Attributes != want || got.Metadata.AggregateKey != "1" || string(got.Data) != "7" {
			t.Errorf("event %d = %+v (%v), want the key 1, the data 7 and the attributes %s", id+1, got, err, want)
		}
	}
}

func FuzzAttributes(f *testing.F) {
	f.Add(`{"a": 1}`, "tenant", `a","id":"b`)
	f.Add(`{"\u0061": "\ud800"}`, "a", "\xff")
	f.Add(`{"a"`, "", "")
	f.Fuzz(func(t *testing.T, object, name, value string) {
		m := bookedLocked.Message(1, 0)
		m.Attributes = outbox.Attributes(object)
		m = m.WithAttribute(name, value)
		if outbox.Queue(t.Context(), &pgx.Batch{}, m) != nil {
			return
		}
		stored := outboxtest.Event(t, m).Metadata.Attributes
		if stored.Get(name) != value {
			t.Errorf("%q=%q became %s", name, value, stored)
		}
		wantSent(t, stored)
	})
}
