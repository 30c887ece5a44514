package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/creack/pty"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/words"
)

// terminal is a pseudo-terminal that a command runs on.
type terminal struct {
	*running
	keyboard io.Writer
}

// startOnTerminal starts a command on a pseudo-terminal of the given width. All its output,
// including prompts and errors, appears in stdout.
func startOnTerminal(t *testing.T, db *pgtest.DB, width int, variables []string, args ...string) *terminal {
	t.Helper()
	ours, theirs, err := pty.Open()
	if err != nil {
		t.Skipf("no pseudo-terminal: %v", err)
	}
	if err := pty.Setsize(theirs, &pty.Winsize{Rows: 50, Cols: uint16(width)}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &running{db: db, stdout: newOutput(), stop: cancel, code: make(chan int, 1)}
	read := make(chan struct{})
	go func() {
		defer close(read)
		_, _ = io.Copy(r.stdout, ours) // ends with an error when the command has closed its side
	}()
	environ := append(withTestGroup("DATABASE_URL="+db.URL, "TERM=xterm-256color"), variables...)
	go func() {
		code := runCommandLine(ctx, args, environ, theirs, theirs, theirs)
		_ = theirs.Close()
		<-read
		r.code <- code
	}()
	t.Cleanup(func() {
		cancel()
		<-read
		_ = ours.Close()
	})
	return &terminal{r, ours}
}

// onTerminal runs a command on a terminal without colours, and returns what that shows.
func onTerminal(t *testing.T, db *pgtest.DB, width int, args ...string) string {
	t.Helper()
	term := startOnTerminal(t, db, width, []string{"NO_COLOR=1"}, args...)
	if code := term.ends(t); code != cli.ExitOK {
		t.Fatalf("exit code %d: %s", code, term.stdout)
	}
	return strings.ReplaceAll(term.stdout.String(), "\r\n", "\n")
}

// shownLines fails the test if a line is too wide for the terminal, or contains control characters.
func shownLines(t *testing.T, text string, width int) {
	t.Helper()
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if n := screen.Width(line); n > width {
			t.Errorf("%d characters in a line, and the terminal has %d: %q", n, width, line)
		}
		if strings.ReplaceAll(words.Clean(line), " ", "") != strings.NewReplacer(" ", "", "\u200e", "").Replace(line) {
			t.Errorf("not only text: %q", line)
		}
	}
}

// hostile are texts that come from publishers and receivers, and must not harm a terminal.
var hostile = []string{
	"\x1b[2J\x1b[31mred\x1b]0;title\x07", "<script>alert(1)</script>", "a\tb\r\nc", strings.Repeat("long ", 400), strings.Repeat("결제완료", 50), "תשלום נכשל 42", "\u202edesrever", "\u009b31m",
}

// insertHostileEvents inserts events in various states whose texts contain terminal control
// sequences.
func insertHostileEvents(t *testing.T, db *pgtest.DB) {
	t.Helper()
	for i, text := range hostile {
		execSQL(t, db, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, retry_count, last_error, next_retry_at)
			VALUES ($1, $2, $1, jsonb_build_object('version', 1, 'data', $1::text), 3, $1, CASE WHEN $3 THEN 'infinity' ELSE now() + interval '1 hour' END)`,
			text, invoice, i%2 == 0)
	}
}

func TestListsFitTheTerminal(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	db := pgtest.Database(t)
	insertHostileEvents(t, db)
	ids := insert(t, db, 3)
	execSQL(t, db, "UPDATE events.outbox SET occurred_at = now() - interval '43 min'")
	execSQL(t, db, `UPDATE events.outbox SET retry_count = 4, next_retry_at = now() + interval '41 min 30 s',
		last_error = '422 amount must be positive' WHERE id = $1`, ids[0])
	lackedBy(t, db, ids[1], "analytics", "2", "2100-01-01 00:00:00Z")

	for _, width := range []int{50, 80, 120, 250} {
		for _, line := range []string{"events list", "events list --state all", "dead list --newest", "events list --limit 2", "events list --state published --type none"} {
			shownLines(t, onTerminal(t, db, width, strings.Fields(line)...), width)
		}
		for id := range len(hostile) {
			text := onTerminal(t, db, width, "events", "show", strconv.Itoa(id+1))
			end := strings.LastIndex(text, "\n\n")
			shownLines(t, text[:end], width)
			if payload := text[end:]; !json.Valid([]byte(payload)) {
				t.Errorf("not JSON: %s", payload)
			}
		}
	}
	// The lists above can take minutes on a busy machine.
	execSQL(t, db, "UPDATE events.outbox SET occurred_at = now() - interval '43 min', next_retry_at = now() + interval '41 min 59 s' WHERE id = $1", ids[0])
	if text := onTerminal(t, db, 80, "events", "list", "--error-contains", "positive"); text != fmt.Sprintf(`
ID  STATE     TYPE         WHEN     NEXT    ERROR
%-2d  retrying  InvoicePaid  43m ago  in 41m  422 amount must be positive
`, ids[0])[1:] {
		t.Errorf("%s", text)
	}
	if text := onTerminal(t, db, 80, "events", "list", "--subscriber", "analytics"); !strings.Contains(text, "retrying  InvoicePaid  analytics") || !strings.Contains(text, "analytics is down") {
		t.Errorf("%s", text)
	}
	if text := onTerminal(t, db, 80, "events", "list", "--limit", "1"); !strings.HasSuffix(text, "\nthere are more: --after 1\n") {
		t.Errorf("%s", text)
	}
	if text := onTerminal(t, db, 80, "events", "list", "--type", "none"); text != "no events match in the state unpublished; --state all includes delivered events\n" {
		t.Errorf("%s", text)
	}
	if text := onTerminal(t, db, 80, "dead", "list", "--type", "none"); text != "no events match in the state dead\n" {
		t.Errorf("%s", text)
	}
}

func TestColours(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	makeDeadLetters(t, db, "boom", insert(t, db, 1)...)
	const red = "\x1b[31mdead\x1b[0m"
	for variable, coloured := range map[string]bool{"NO_COLOR=": true, "NO_COLOR=1": false, "TERM=dumb": false} {
		term := startOnTerminal(t, db, 80, []string{variable}, "dead", "list")
		term.ends(t)
		if text := term.stdout.String(); strings.Contains(text, red) != coloured || strings.Contains(text, "\x1b") != coloured || !strings.Contains(text, "dead") {
			t.Errorf("%s: %q", variable, text)
		}
	}
}

func TestAskingOnATerminal(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	makeDeadLetters(t, db, "boom", insert(t, db, 3)...)
	for _, tt := range []struct {
		answer, want string
		dead         int
	}{{"n", "nothing was changed\n", 3}, {"y", "retrying 3 events\nno worker is connected: they wait for one\n", 0}} {
		term := startOnTerminal(t, db, 120, nil, "dead", "retry", "--type", "InvoicePaid")
		term.stdout.waitFor(t, contains(fmt.Sprintf("retry 3 dead letters in database %q at ", db.Name)))
		term.stdout.waitFor(t, contains("? [y/N] "))
		if _, err := io.WriteString(term.keyboard, tt.answer+"\n"); err != nil {
			t.Fatal(err)
		}
		if code := term.ends(t); code != cli.ExitOK {
			t.Errorf("exit code %d", code)
		}
		_, answer, _ := strings.Cut(strings.ReplaceAll(term.stdout.String(), "\r\n", "\n"), "[y/N] "+tt.answer+"\n")
		if answer != tt.want { // and no line of a log
			t.Errorf("%q, want %q", answer, tt.want)
		}
		if n := query[int](t, db, "SELECT count(*) FROM events.outbox WHERE next_retry_at = 'infinity'"); n != tt.dead {
			t.Errorf("%d are dead, want %d", n, tt.dead)
		}
	}
}

func TestWatch(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	insert(t, db, 1)
	term := startOnTerminal(t, db, 80, nil, "events", "list", "--watch")
	term.stdout.waitFor(t, contains("InvoicePaid"))
	execSQL(t, db, "UPDATE events.outbox SET event_type = 'Changed'")
	term.stdout.waitFor(t, contains("Changed"))
	term.stop()
	if code := term.ends(t); code != cli.ExitOK {
		t.Errorf("exit code %d", code)
	}
	_, left, _ := strings.Cut(term.stdout.String(), "\x1b[?1049l")
	if !strings.Contains(left, "Changed") || strings.Contains(left, "InvoicePaid") {
		t.Errorf("it leaves %q", left)
	}
}

// A confirmation names the subscribers, and the action then reaches no others.
func TestConfirmationsNameTheSubscribers(t *testing.T) {
	t.Parallel()
	db, drain := twoSubscribers(t, "app")
	insert(t, db, 2)
	wantText(t, onTerminal(t, db, 80, "dead", "list", "--type", "InvoicePaid"), "state dead", "are pending")
	answer := func(term *terminal, word string) {
		_, err := io.WriteString(term.keyboard, word+"\n")
		if err != nil || term.ends(t) != cli.ExitOK {
			t.Fatalf("%v: %s", err, term.stdout)
		}
	}

	term := startOnTerminal(t, db, 120, nil, "events", "pass", "--state", "unpublished")
	wantText(t, term.stdout.waitFor(t, contains("[y/N]")), "app/mail: 2 events", "books/ledger: 2 events", "dead retry")
	answer(term, "n")

	outboxOn(t, db, "run", "--once", "--sink", "mail=discard")
	term = startOnTerminal(t, db, 120, nil, "events", "resend", "1")
	wantText(t, term.stdout.waitFor(t, contains("[y/N]")), "app/mail: 1 event", "repeat their writes")
	drain()
	answer(term, "y")
	eventually(t, db, "app/mail", "SELECT string_agg(subscriber, ' ') FROM events.outbox_owed")
	wantText(t, onTerminal(t, db, 120, "events", "resend", "2", "--dry-run"), "app/mail: 1 event", "books/ledger: 1 event")
}

func TestWithdrawalShowsItsProgress(t *testing.T) {
	t.Parallel()
	db, _ := twoSubscribers(t, testGroup)
	insert(t, db, 500)
	shown := onTerminal(t, db, 80, "events", "pass", "--state", "unpublished", "--yes")
	wantText(t, shown, "stopped 50 % of 1,000 events", screen.ClearLine+"made 1,000 dead letters")
}
