package publish_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/publish"
)

// marker stands for a payload's value. No error's own words contain one of its letters.
const marker = "ZXZ"

func TestValidationQuotesNoValue(t *testing.T) {
	t.Parallel()
	pieces := rapid.SampledFrom([]string{
		marker, `"` + marker + `"`, `{"` + marker + `":`, `"` + marker, `\`, `\u0000"`, `\ud800"`, "\xff", `"`, "[", "]", "}", ",", "1e999999",
	})
	rapid.Check(t, func(t *rapid.T) {
		text := strings.Join(rapid.SliceOfN(pieces, 1, 5).Draw(t, "pieces"), "")
		for _, change := range []func(*message){
			func(m *message) { m.Data = json.RawMessage(text) },
			func(m *message) { m.Data = map[string]any{marker: json.RawMessage(text)} },
			func(m *message) { m.Data = map[string]any{text: json.Number(text)} },
			func(m *message) { m.Data = map[string]string{text: text + "\x00"} },
			func(m *message) { m.Encoder = encoder{text: text} },
			func(m *message) { m.Metadata.Attributes = attribute("tenant", text+"\n") },
		} {
			m := validMessage()
			change(&m)
			if _, problems := publish.Check(t.Context(), m); strings.ContainsAny(fmt.Sprint(problems), marker) {
				t.Fatalf("got %v for %q, want no part of the data", problems, text)
			}
		}
	})
}

func TestDatabaseErrorsQuoteNoValue(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `
		CREATE INDEX ON events.outbox (((payload #>> '{data,amount}')::int));
		ALTER TABLE events.outbox ADD CONSTRAINT no_card CHECK (payload #> '{data,card}' IS NULL);
		CREATE FUNCTION refuse() RETURNS TRIGGER LANGUAGE plpgsql
		AS $$ BEGIN RAISE data_exception USING MESSAGE = 'the author''s own text'; END $$;
		CREATE TRIGGER refuse BEFORE INSERT ON events.outbox
		FOR EACH ROW WHEN (NEW.payload #> '{data,note}' IS NOT NULL) EXECUTE FUNCTION refuse()`)
	for _, driver := range []string{"pgx", "database/sql over lib/pq"} {
		for member, want := range map[string]string{"amount": "22P02", "card": "no_card", "note": "the author's own text"} {
			m := placed(map[string]string{member: marker})
			_, oneErr := drivers[driver](t, db.URL).publish(t.Context(), m)
			_, batchErr := drivers[driver](t, db.URL).batch(t.Context(), []outbox.Message{m})
			for _, err := range []error{oneErr, batchErr} {
				if got := fmt.Sprint(err); strings.Contains(got, marker) || !strings.Contains(got, want) || errtext.SQLState(err) == "" {
					t.Errorf("%s, %s: got %q, want the driver's error with %q and no value", driver, member, got, want)
				}
			}
		}
	}
}
