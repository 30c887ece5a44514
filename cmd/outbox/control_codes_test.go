package main

import (
	"io"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
)

// controlCodes would clear a terminal, set its title, and reverse the text that follows.
const controlCodes = "\x1b[2J\x1b]0;title\a\u009b31m\u202e"

// withControlCodes splits a command line, and replaces each "§" by [controlCodes].
func withControlCodes(line string) []string {
	return strings.Fields(strings.ReplaceAll(line, "§", controlCodes))
}

func wantOnlyText(t *testing.T, command, output string) {
	t.Helper()
	for line := range strings.SplitSeq(output, "\n") {
		line = strings.ReplaceAll(strings.TrimSuffix(line, "\r"), "\t", " ")
		if words.Clean(line) != line {
			t.Errorf("outbox %s prints control codes: %q", command, line)
		}
	}
}

// Go code can give any name to a subscriber, an event type or an aggregate.
func TestMessagesPrintNoControlCodes(t *testing.T) {
	t.Parallel()
	s := operatorStory{t, pgtest.Database(t), testGroup}
	s.deploy("mail=* ledger=* search=*", "")
	execSQL(t, s.db, "SELECT events.publish($1::text, $1::text, $1::text, '{}')", "Paid"+controlCodes)
	s.deploy("mail=* ledger=* search=*", "1")
	execSQL(t, s.db, "SELECT events.publish($1::text, $1::text, $1::text, '{}')", "Paid"+controlCodes)

	for _, c := range []struct{ command, want string }{
		{"subscriber rename app/mail app/mail§", "is now"},
		{"subscriber rename app/ledger app/ledger§", "is now"},
		{"subscriber rename app/mail§ other/mail", "outbox: "},
		{"events pass 2 --yes", "event 2 waits for"},
		{"events pass 1 --yes --subscriber app/mail§", "nothing was changed"},
		{"events pass 2 --yes --subscriber app/mail§", "gave up 1 event"},
		{"events pass --state unpublished --subscriber app/ledger§ --yes", "made 1 dead letter"},
		{"dead retry --all --dry-run --type Paid§", "skipping 2 withdrawn events"},
		{"dead retry --subscriber app/none --yes", "the known ones are"},
		{"events list --subscriber app/none", "the known ones are"},
		{"pause app/none", "the known ones are"},
		{"pause app/mail§", "has been paused"},
		{"status", "app/mail"},
		{"doctor", "schema"},
		{"subscriber list", "app/mail"},
		{"group list", "app"},
		{"events list --state all -o wide", "Paid"},
		{"events show 2", "app/mail"},
		{"catalogue", "Paid"},
		{"resume app/mail§", "app/mail"},
		{"events resend 1 --yes", "sending 3 events"},
		{"subscriber replay app/mail§ --since 1d --yes", "app/mail"},
		{"subscriber rename app/search app/mail§ --yes", "is now"},
		{"subscriber forget app/ledger§", "has not received"},
		{"subscriber forget app/ledger§ --yes", "removed"},
		{"archive --older-than 1s --to table:none§", "outbox: "},
		{"erase --aggregate Paid§/Paid§ --dry-run", "found"},
	} {
		o := outboxOn(t, s.db, withControlCodes(c.command)...)
		wantText(t, o.stdout+o.stderr, c.want)
		wantOnlyText(t, c.command, o.stdout+o.stderr)
	}

	const forget = "subscriber forget app/mail§"
	term := startOnTerminal(t, s.db, 80, nil, withControlCodes(forget)...)
	wantOnlyText(t, forget, term.stdout.waitFor(t, contains("[y/N]")))
	_, err := io.WriteString(term.keyboard, "n\n")
	if err != nil {
		t.Fatal(err)
	}
	term.ends(t)
}
