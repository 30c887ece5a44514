package migrations_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"os"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/migrations"
)

var update = flag.Bool("update", false, "write objects.json anew")

// TestObjects compares objects.json with the objects that the migrations create.
func TestObjects(t *testing.T) {
	t.Parallel()
	const file = "../internal/pg/schema/objects.json"
	db := pgtest.EmptyDatabase(t)
	if err := migrations.UpTo(t.Context(), config(t, db), migrations.Latest); err != nil {
		t.Fatal(err)
	}
	tables := query[[]string](t, db, "SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'events' AND tablename <> 'outbox_migrations'")
	list := schema.List{Version: migrations.Latest}
	for _, mode := range migrations.NotifyModes { // the default is the first
		if err := migrations.SetNotify(t.Context(), config(t, db), mode); err != nil {
			t.Fatal(err)
		}
		objects, _, err := schema.Read(t.Context(), db.Connect(t), tables)
		if err != nil {
			t.Fatal(err)
		}
		for _, o := range objects {
			switch {
			case mode == migrations.NotifyGated:
				list.Objects = append(list.Objects, o)
			case !slices.Contains(list.Objects, o):
				list.Modes = append(list.Modes, o)
			}
		}
	}

	want := marshal(t, list)
	if *update {
		if err := os.WriteFile(file, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s is not what the migrations make (%v): run `make generate`", file, err)
	}
}

func TestServerSendsOnlyObjectsThatDiffer(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	db.Exec(t, `ALTER TABLE events.outbox ADD COLUMN "größe" int, ALTER COLUMN event_type DROP NOT NULL, DISABLE TRIGGER outbox_notify`)
	expected, err := schema.Expected()
	if err != nil {
		t.Fatal(err)
	}
	want, _, err := schema.Read(t.Context(), db.Connect(t), expected.Tables())
	if err != nil {
		t.Fatal(err)
	}
	address, meter := db.Metered(t)
	got, _, err := schema.Read(t.Context(), db.At(address).Connect(t), expected.Tables(), expected.Objects...)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(marshal(t, schema.List{Objects: got}), marshal(t, schema.List{Objects: want})) {
		t.Errorf("the %d objects that were read with digests differ from the %d without", len(got), len(want))
	}
	const budget = 1000
	if sent := meter.Read().Statements["SchemaObjects"].Bytes; sent > budget {
		t.Errorf("the server sent %d bytes for three changes, want at most %d", sent, budget)
	}
}

// marshal writes one object a line.
func marshal(t *testing.T, list schema.List) []byte {
	t.Helper()
	var text bytes.Buffer
	encode := func(v any) {
		e := json.NewEncoder(&text)
		e.SetEscapeHTML(false)
		if err := e.Encode(v); err != nil {
			t.Fatal(err)
		}
		text.Truncate(text.Len() - 1) // Remove the encoder's trailing newline.
	}
	text.WriteString(`{"Version": `)
	encode(list.Version)
	for _, part := range []struct {
		name    string
		objects []schema.Object
	}{{"Objects", list.Objects}, {"Modes", list.Modes}} {
		slices.SortFunc(part.objects, func(a, b schema.Object) int {
			return cmp.Or(cmp.Compare(a.Relation, b.Relation), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Definition, b.Definition))
		})
		text.WriteString(`, "` + part.name + `": [`)
		for i, o := range part.objects {
			if i > 0 {
				text.WriteString(",")
			}
			text.WriteString("\n")
			encode(o)
		}
		text.WriteString("\n]")
	}
	text.WriteString("}\n")
	return text.Bytes()
}
