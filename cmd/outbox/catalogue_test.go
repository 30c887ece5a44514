package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/catalogue"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

type (
	paid   struct{ Amount int }
	totals struct{ Total int }
)

// catalogueFile writes the file of a service that defines some events.
func catalogueFile(t *testing.T, definitions ...catalogue.Definition) (name string) {
	t.Helper()
	d, err := catalogue.New("billing", definitions...)
	if err != nil {
		t.Fatal(err)
	}
	name = filepath.Join(t.TempDir(), "events.json")
	if err := os.WriteFile(name, d.JSON(), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestCatalogue(t *testing.T) {
	t.Parallel()
	paid1 := catalogueFile(t, outbox.Define[paid]("InvoicePaid", "invoice"))
	paid2 := catalogueFile(t, outbox.Define[totals]("InvoicePaid", "invoice", outbox.Version(2), outbox.LiftFrom(1, func(p paid) totals { return totals{p.Amount} })))
	other := catalogueFile(t, outbox.Define[struct{ Amount string }]("InvoicePaid", "invoice"))

	t.Run("of a file, without a database", func(t *testing.T) {
		t.Parallel()
		o := execute(t, "", nil, "catalogue", paid1).succeeds(t)
		if !strings.HasPrefix(o.stdout, "# Events of billing\n") || !strings.Contains(o.stdout, "| `Amount` | integer |") || strings.Contains(o.stdout, "subscribers") {
			t.Errorf("%s", o.stdout)
		}
	})
	t.Run("with what the database has seen", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Database(t)
		if o := outboxOn(t, db, "catalogue"); o.code != cli.ExitOK || !strings.Contains(o.stdout, "There are none.") || !strings.Contains(o.stderr, "no worker of database") {
			t.Errorf("an empty one: %+v", o)
		}
		execSQL(t, db, `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
			VALUES ('InvoicePaid', '{invoice}', '{shop}', '{1}', '{receipts}'), ('InvoiceSent', '{invoice}', '{shop}', '{1}', '{}')`)
		if o := outboxOn(t, db, "catalogue").succeeds(t); !strings.HasPrefix(o.stdout, "# Events of "+db.Name) || !strings.Contains(o.stdout, "| InvoicePaid | invoice | 1 | shop | receipts |") {
			t.Errorf("without a file: %s", o.stdout)
		}
		if o := outboxOn(t, db, "catalogue", paid1).succeeds(t); !strings.Contains(o.stdout, "- InvoiceSent, version 1, was seen, and no definition has it.\n- InvoiceSent has no subscriber.\n") {
			t.Errorf("with a file: %s", o.stdout)
		}
		if o := outboxOn(t, db, "catalogue", "-o", "asyncapi").succeeds(t); !strings.HasPrefix(o.stdout, "{\n  \"asyncapi\": \"3.0.0\"") || !strings.Contains(o.stdout, `"receipts"`) {
			t.Errorf("as AsyncAPI: %s", o.stdout)
		}
	})
	t.Run("check", func(t *testing.T) {
		t.Parallel()
		if o := execute(t, "", nil, "catalogue", "--check", paid1, paid1).succeeds(t); o.stdout != "no subscriber breaks\n" {
			t.Errorf("%q", o.stdout)
		}
		if o := execute(t, "", nil, "catalogue", "--check", paid1, paid2).succeeds(t); !strings.HasPrefix(o.stdout, "note    InvoicePaid has version 2: deploy its subscribers before") {
			t.Errorf("%q", o.stdout)
		}
		old, err := os.ReadFile(paid1)
		if err != nil {
			t.Fatal(err)
		}
		o := execute(t, string(old), nil, "catalogue", "--check", "-", other)
		if o.code != cli.ExitFailure || o.stdout != "breaks  InvoicePaid, version 1: Amount was integer, and is string\n" || o.stderr != "outbox: 1 change would break subscribers\n" {
			t.Errorf("%+v", o)
		}
	})
	t.Run("check fails where it cannot tell", func(t *testing.T) {
		t.Parallel()
		file := saved.File(t, `{"asyncapi": "3.0.0", "channels": {"order": {"$ref": "order.json"}}}`)
		if o := execute(t, "", nil, "catalogue", "--check", file, file); o.code != cli.ExitFailure || !strings.HasPrefix(o.stdout, "unknown in the old file, #/channels/order: $ref") {
			t.Errorf("%+v", o)
		}
	})
	t.Run("refuses an endless file", func(t *testing.T) {
		t.Parallel()
		execute(t, "", nil, "catalogue", "/dev/zero").fails(t, cli.ExitUsage, "limit of 16 MiB")
	})
	t.Run("mistakes have another exit code than breaks", func(t *testing.T) {
		t.Parallel()
		empty := saved.File(t, "")
		execute(t, "", nil, "catalogue", empty).fails(t, cli.ExitUsage, empty)
		execute(t, "", nil, "catalogue").fails(t, cli.ExitUsage, "no database given")
		execute(t, "", nil, "catalogue", "--check", paid1).fails(t, cli.ExitUsage, "--check needs two files")
		execute(t, "", nil, "catalogue", "--check", "-", paid1).fails(t, cli.ExitUsage, `"-": it is empty`)
		execute(t, "{}", nil, "catalogue", "-", "/nonexistent", "postgres://ali:sesame@cave/db").fails(t, cli.ExitUsage, `"-": not a catalogue`, `"/nonexistent": no such file`, "(not shown): ")
		execute(t, "", []string{"DATABASE_URL=ali:sesame@cave"}, "catalogue", paid1).fails(t, cli.ExitUsage, "DATABASE_URL: not a database address")
	})
}
