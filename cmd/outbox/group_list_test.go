package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/status"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
)

func TestGroupList(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	if text := onTerminal(t, db, 80, "group", "list"); text != "no groups: no worker has run yet\n" {
		t.Error(text)
	}
	execSQL(t, db, `INSERT INTO events.outbox_group VALUES ('search', 1);
		INSERT INTO events.outbox_subscriber (name, group_name, since) VALUES ('search/index', 'search', '-infinity');
		INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at)
		SELECT 'a', gen_random_uuid(), 'E', '{}', now() - interval '3 h' FROM generate_series(1, 10100)`)
	const line = "search down 0 10,000+ 3h 0 published_at, archive"
	for command, texts := range map[string][]string{
		"group list":    {line},
		"status":        {line, "PUBLISHED/MIN 10,000+ 0 0", "Blocks 10,000+ events.", "outbox group forget search"},
		"events show 1": {"search/index: waiting"},
	} {
		text := onTerminal(t, db, 80, strings.Fields(command)...)
		shownLines(t, text, 80)
		for _, want := range texts {
			if !strings.Contains(words.SingleSpaced(text), want) {
				t.Errorf("no %q in %s", want, text)
			}
		}
	}
	var list struct{ Groups []status.GroupJSON }
	text := outboxOn(t, db, "group", "list", "-o", "json").succeeds(t).stdout
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list.Groups) != 1 || !list.Groups[0].LacksAtLeast || list.Groups[0].State != "down" {
		t.Errorf("%s: %v", text, err)
	}
}

func TestSecondProgramIsAProblem(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	says := func(verdict, kinds string) {
		t.Helper()
		pgtest.Eventually(t, func() error {
			s := statusOf(t, db)
			got := ""
			for _, p := range s.Problems {
				got += p.Kind
			}
			if s.Verdict != verdict || got != kinds {
				return fmt.Errorf("%+v", s)
			}
			return nil
		})
	}
	startWorker(t, db, inUnnamedGroup, "--sink", "billing=discard")
	startWorker(t, db, "--group", "search", "--sink", "discard")
	says("well", "")
	start(t, db, strings.NewReader(""), "run", inUnnamedGroup, "--sink", "shipping=discard", "--sink-unrelated-subscriber", "shipping=billing")
	says("warn", "differing")
	if wrong := doctorFindings(t, outboxOn(t, db, "doctor", "-o", "json")); len(wrong) != 1 || !strings.Contains(wrong[0].Text, "give it a new group") {
		t.Errorf("%+v", wrong)
	}
}
