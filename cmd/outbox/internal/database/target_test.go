package database

import (
	"testing"

	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

func TestAddressPrecedence(t *testing.T) {
	t.Parallel()
	all := map[string]string{
		"OUTBOX_DATABASE_URL": "postgres://outbox/db", "DATABASE_URL": "postgres://plain/db", "PGHOST": "pg",
	}
	without := func(names ...string) map[string]string {
		left := map[string]string{}
		for name, value := range all {
			left[name] = value
		}
		for _, name := range names {
			delete(left, name)
		}
		return left
	}
	for _, tt := range []struct {
		name, source, url string
		environment       map[string]string
		args              []string
	}{
		{"flag", "--database-url", "postgres://flag/db", all, []string{"--database-url", "postgres://flag/db"}},
		{"OUTBOX_DATABASE_URL", "OUTBOX_DATABASE_URL", "postgres://outbox/db", all, nil},
		{"DATABASE_URL", "DATABASE_URL", "postgres://plain/db", without("OUTBOX_DATABASE_URL"), nil},
		{"PG*", "the PG* variables", "postgres://", without("OUTBOX_DATABASE_URL", "DATABASE_URL"), nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			app := &cli.App{Env: tt.environment}
			cmd := &cobra.Command{Use: "x"}
			var db Flags
			db.Add(cmd)
			if err := cmd.ParseFlags(tt.args); err != nil {
				t.Fatal(err)
			}
			if err := app.ReadEnvironment(cmd); err != nil {
				t.Fatal(err)
			}
			target, err := Resolve(app, cmd, &db)
			if err != nil {
				t.Fatal(err)
			}
			if target.Source != tt.source || target.URL != tt.url {
				t.Errorf("%s by %s", target.URL, target.Source)
			}
		})
	}
}
