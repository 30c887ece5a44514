package main

import (
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestReplayAsksOnATerminal(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		flags, answer, want string
		repeated            int
	}{
		"yes":          {"--since 1d", "y\n", "gets 3 events", 3},
		"no":           {"--since 1d", "n\n", "nothing was changed", 0},
		"enter":        {"--since 1d", "\n", "nothing was changed", 0},
		"end of input": {"--since 1d", "\x04", "nothing was changed", 0},
		"--yes":        {"--since 1d --yes", "", "gets 3 events", 3},
		"--dry-run":    {"--since 1d --dry-run", "", "would get 3 events", 0},
		"no events":    {"--since 1h", "", "gets 0 events", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			insert(t, db, 3)
			execSQL(t, db, "UPDATE events.outbox SET occurred_at = now() - interval '2 h'")
			deliver := strings.Fields("run --once --group billing --sink ledger=stdout")
			outboxOn(t, db, deliver...)

			term := startOnTerminal(t, db, 80, nil, strings.Fields("subscriber replay billing/ledger "+tt.flags)...)
			if tt.answer != "" {
				term.stdout.waitFor(t, contains("effects repeat, even with TypedTx. Replay 3 events to billing/ledger? [y/N] "))
				_, err := io.WriteString(term.keyboard, tt.answer)
				if err != nil {
					t.Fatal(err)
				}
			}
			code := term.ends(t)
			if code != cli.ExitOK || !strings.Contains(term.stdout.String(), tt.want) {
				t.Errorf("exit code %d, want %q in %s", code, tt.want, term.stdout)
			}
			delivered := outboxOn(t, db, deliver...)
			if delivered.code != cli.ExitOK || strings.Count(delivered.stdout, "\n") != tt.repeated {
				t.Errorf("want %d repeated events: %+v", tt.repeated, delivered)
			}
		})
	}
}
