package e2e_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/poller"
)

var readyLine = regexp.MustCompile(`.*"message":"ready".*`)

func TestReadyIsLoggedOnce(t *testing.T) {
	t.Parallel()
	const (
		withName    = `{"level":"info","group":"billing","subscribers":["billing/ledger","billing/mail"],"message":"ready"}`
		withoutName = `{"level":"info","group":"","subscribers":["ledger","mail"],"message":"ready"}`
	)
	for name, tt := range map[string]struct {
		config outbox.Config
		want   string
	}{
		"replicas":      {outbox.Config{Group: "billing"}, withName},
		"standby":       {outbox.Config{Group: "billing", Single: true}, withName},
		"pooled":        {outbox.Config{Group: "billing", Pooled: true}, withName},
		"unnamed group": {outbox.Config{Group: unnamed}, withoutName},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			tt.config.DatabaseURL = db.URL
			tt.config.PollInterval = poller.DefaultPollInterval
			_, handler := collect()
			subscribe := func(w *outbox.Worker) { // Run returns the errors.
				_ = w.Subscribe("Paid", "ledger", handler)
				_ = w.Subscribe("Refunded", "ledger", handler)
				_ = w.Subscribe("Paid", "mail", handler)
			}
			check := func(w *running) {
				t.Helper()
				got := readyLine.FindAllString(w.log.String(), -1)
				if !slices.Equal(got, []string{tt.want}) {
					t.Errorf("logged %q, want %s", got, tt.want)
				}
			}
			first := startWorker(t, tt.config, subscribe)
			check(first)
			second := startWorker(t, tt.config, subscribe)
			check(second)

			// Neither a takeover nor a reconnection is a start. The cleanup reports errors of stop.
			_ = first.stop()
			waitForTerm(t, second, 1)
			db.Exec(t, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
				WHERE datname = current_database() AND pid <> pg_backend_pid()`)
			waitForTerm(t, second, 2)
			_ = second.stop()
			check(first)
			check(second)
		})
	}
}

// waitForTerm waits until w has become an owner n times, and holds all partitions.
func waitForTerm(t *testing.T, w *running, n int) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		terms := strings.Count(w.log.String(), `"message":"owner"`)
		partitions := w.Health().Partitions
		if terms < n || partitions < 64 {
			return fmt.Errorf("%d partitions in term %d", partitions, terms)
		}
		return nil
	})
}

func TestReadyIsNotLoggedWithoutAStart(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	log := &logBuffer{}
	w, err := outbox.NewWorker(configure(t, outbox.Config{DatabaseURL: db.URL, Group: "billing", Log: zerolog.New(log)}))
	if err != nil {
		t.Fatal(err)
	}
	_, handler := collect()
	_ = w.Subscribe("Paid", "mail", handler) // DryRun returns the error.
	if err := w.DryRun(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	db.Exec(t, "DROP SCHEMA events CASCADE")
	if err := w.Run(t.Context()); err == nil {
		t.Fatal("Run succeeded without a schema")
	}
	if line := readyLine.FindString(log.String()); line != "" {
		t.Errorf("logged %s", line)
	}
}
