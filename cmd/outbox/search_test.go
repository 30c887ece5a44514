package main

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/events"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestListSearches(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	const name = `O'Neil, $(echo x) "*"`
	execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, occurred_at, published_at, next_retry_at, payload)
		SELECT 'order', gen_random_uuid(), CASE i WHEN 3 THEN 'Sent' ELSE 'Paid' END, to_timestamp(i),
			CASE WHEN i > 1 THEN now() END, CASE i WHEN 1 THEN 'infinity'::timestamptz END,
			jsonb_build_object('version', 1, 'data', jsonb_build_object('odd', i % 2, 'name', $1::text),
				'metadata', jsonb_build_object('correlation_id', 'req-' || i))
		FROM generate_series(1, 7) i`, name)

	// follow runs a search, and then each printed command as a shell would read it.
	follow := func(args ...string) (ids []int64) {
		args = append(args, "--limit", "1", "-o", "json")
		for {
			var page events.Page
			if err := json.Unmarshal([]byte(outboxOn(t, db, args...).succeeds(t).stdout), &page); err != nil {
				t.Fatal(err)
			}
			for _, e := range page.Events {
				ids = append(ids, e.ID)
			}
			if page.Next == nil {
				return ids
			}
			split, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+page.Search.NextCommand).Output()
			if err != nil {
				t.Fatal(err)
			}
			args = strings.Split(strings.TrimSpace(string(split)), "\n")[1:]
		}
	}
	for line, want := range map[string][]int64{
		"events list --data odd=1 --type Paid --older-than 1h": {7, 5, 1},
		"events list --data odd=1 --state published":           {7, 5, 3},
		"events list --correlation-id req-4":                   {4},
		"dead list":                                            {1},
	} {
		if got := follow(append(strings.Fields(line), "--data", "name="+name)...); !slices.Equal(got, want) {
			t.Errorf("%s finds %v, want %v", line, got, want)
		}
	}

	advises(t, db, "events list --data odd=0 --limit 1", "searched 2 events, back to 1970-01-01 00:00:06 UTC", "--limit 1 --after 6")
	advises(t, db, "events list --data odd=2", "searched 7 events", "the search is complete")
	advises(t, db, "events list -o json", "next_after", "!search")
	outboxOn(t, db, "events", "list", "--data", "17").fails(t, cli.ExitUsage, "--data", "PATH=VALUE")
	outboxOn(t, db, "events", "list", "--data", "a=1", "--newest=false").fails(t, cli.ExitUsage, "newest event")
	outboxOn(t, db, "dead", "retry", "--all", "--yes", "--data", "odd=0").fails(t, cli.ExitUsage, "--data")
}
