package admin_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/fixture"
)

// Under a publication, PostgreSQL refuses to delete from a table without a replica identity.
func TestEveryTableOfOursHasAReplicaIdentity(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	err := pgx.BeginFunc(t.Context(), db.Pool, func(tx pgx.Tx) error {
		return admin.CopyTable(pgx.Identifier{"public", "copies"})(t.Context(), tx, nil)
	})
	if err != nil {
		t.Fatal(err)
	}
	db.Exec(t, "CREATE PUBLICATION everything FOR ALL TABLES")
	for _, table := range fixture.QueryValue[[]string](t, db, `SELECT array_agg(format('%I.%I', schemaname, tablename)) FROM pg_tables
		WHERE schemaname IN ('events', 'audit', 'public')`) {
		db.Exec(t, "DELETE FROM "+table+" WHERE false")
	}
}

// Earlier releases created tables of copies without a replica identity. Erase adds one where it is
// needed, and names the statement if it cannot.
func TestEraseOldCopiesUnderPublication(t *testing.T) {
	t.Parallel()
	db := databaseWithAudit(t)
	seedPersonalData(t, db, "customer", "ann@shop.test")
	role, asWorker := db.AsWorker(t)
	for _, table := range []string{`"Mine"`, "busy", "theirs", "keyed", "unpublished", "insert_only", "strangers"} {
		db.Exec(t, fmt.Sprintf("CREATE TABLE public.%s AS TABLE events.outbox_discarded; ALTER TABLE public.%[1]s OWNER TO %s", table, role))
	}
	db.Exec(t, fmt.Sprintf(`ALTER TABLE public.theirs OWNER TO CURRENT_USER;
		ALTER TABLE public.keyed ADD PRIMARY KEY (id);
		UPDATE public.strangers SET event = '{}';
		GRANT USAGE ON SCHEMA audit, public TO %s; GRANT ALL ON ALL TABLES IN SCHEMA audit, public TO %[1]s;
		CREATE PUBLICATION changes FOR TABLE public."Mine", public.busy, public.theirs, public.keyed, public.strangers;
		CREATE PUBLICATION inserts FOR ALL TABLES WITH (publish = 'insert')`, role))
	reader := db.Connect(t)
	if _, err := reader.Exec(t.Context(), "BEGIN; TABLE public.busy"); err != nil {
		t.Fatal(err)
	}

	const remedy = "ALTER TABLE public.theirs REPLICA IDENTITY FULL"
	for _, tt := range []struct {
		dryRun   bool
		problems int
		altered  string
	}{{true, 1, ""}, {false, 2, "Mine"}} {
		_, err := admin.Erase(t.Context(), asWorker.Connect(t), "customer/ann@shop.test", admin.EraseOptions{DryRun: tt.dryRun})
		if !errors.Is(err, admin.ErrDataRemains) || !strings.Contains(err.Error(), remedy) || strings.Count(err.Error(), "ALTER") != tt.problems {
			t.Errorf("dry run %t: %v", tt.dryRun, err)
		}
		altered := fixture.QueryValue[string](t, db, `SELECT concat(string_agg(relname, ' ')) FROM pg_class
			WHERE relnamespace = 'public'::regnamespace AND relreplident = 'f' AND pg_get_userbyid(relowner) <> current_user`)
		if altered != tt.altered {
			t.Errorf("dry run %t: altered %q, want %q", tt.dryRun, altered, tt.altered)
		}
	}

	db.Exec(t, remedy)
	if _, err := reader.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.Erase(t.Context(), asWorker.Connect(t), "customer/ann@shop.test", admin.EraseOptions{}); err != nil {
		t.Error(err)
	}
	if fixture.QueryValue[bool](t, db, `SELECT EXISTS (TABLE public."Mine" UNION TABLE public.busy UNION TABLE public.theirs)`) {
		t.Error("copies remain")
	}
}
