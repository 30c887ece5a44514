package outboxtest_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/outboxtest"
)

// fatalRecorder is a testing.TB that records its fatal message instead of failing the test.
type fatalRecorder struct {
	testing.TB
	message string
}

func (r *fatalRecorder) Fatalf(format string, args ...any) {
	r.message = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

// failureOfNew returns the message with which New fails a test.
func failureOfNew(t *testing.T, migrate func(context.Context, string) error) string {
	t.Helper()
	recorder := &fatalRecorder{TB: t}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		outboxtest.New(recorder, migrate)
	}()
	<-ended
	return recorder.message
}

// migrationsOf returns a migration function that runs the given SQL scripts.
func migrationsOf(scripts ...string) func(context.Context, string) error {
	return func(ctx context.Context, databaseURL string) error {
		conn, err := pgx.Connect(ctx, databaseURL)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		for _, script := range scripts {
			if _, err := conn.Exec(ctx, script); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestNewShowsTheErrorOfTheMigrations(t *testing.T) {
	t.Parallel()
	const typo = "ALTER TABLE invoicez ADD note TEXT"
	older, err := migrations.Script(migrations.FormatPlain, 0, migrations.Latest-1)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		scripts []string
		want    string
	}{
		"a typo":                            {[]string{typo}, `the service's migrations: ERROR: relation "invoicez"`},
		"a typo after CREATE SCHEMA events": {[]string{"CREATE SCHEMA events", typo}, `on an empty database: ERROR: relation "invoicez"`},
		"a typo after a use of the outbox":  {[]string{"TABLE events.outbox", typo}, `that has the outbox: ERROR: relation "invoicez"`},
		"an outbox older than the library":  {[]string{older}, fmt.Sprintf("`outbox migrate sql --from %d`", migrations.Latest-1)},
		"a table that cannot be adopted":    {[]string{"CREATE SCHEMA events; CREATE TABLE events.outbox (id int)"}, "column payload is missing"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if message := failureOfNew(t, migrationsOf(c.scripts...)); !strings.Contains(message, c.want) {
				t.Errorf("%q does not contain %q", message, c.want)
			}
		})
	}

	t.Run("migrations that have ended an earlier test", func(t *testing.T) {
		t.Parallel()
		callsFatal := func(context.Context, string) error {
			runtime.Goexit()
			return nil
		}
		failureOfNew(t, callsFatal)
		if message := failureOfNew(t, callsFatal); !strings.Contains(message, "ended the first test that ran them") {
			t.Errorf("%q", message)
		}
	})
}
