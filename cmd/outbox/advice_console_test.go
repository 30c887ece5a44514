//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/events"
)

var (
	terminalCommand = regexp.MustCompile(`In a terminal: <code>([^<]*)`)
	listedEvent     = regexp.MustCompile(`(?s)<th role="rowheader".*?event\?id=(\d+)`)
)

// consoleEvents are 120 events with the ids 4711 to 4830. Of every four, one is delivered. The
// others have failed for two subscribers.
const consoleEvents = `INSERT INTO events.outbox_subscriber (name, types, patterns, paused_at)
		VALUES ('-it''s', '{*}', '{%}', NULL), ('mail', '{*}', '{%}', now());
	SELECT events.publish('order', CASE WHEN i < 4 THEN '018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091' ELSE i::text END,
		(ARRAY['Paid', 'Sent $1', 'Lost'])[1 + i % 3], jsonb_build_object('odd', i % 2)) FROM generate_series(1, 120) i;
	UPDATE events.outbox SET published_at = now(), occurred_at = now() - (4830 - id) * interval '1 day';
	INSERT INTO events.outbox_owed SELECT id, name, aggregate_type, aggregate_id, false, 1, 'error ' || id % 5,
		CASE id % 4 WHEN 1 THEN '2100-01-01'::timestamptz ELSE 'infinity' END
	FROM events.outbox, events.outbox_subscriber WHERE id % 4 > 0;
	SELECT events.schedule('-key ' || i, now() + (i - 2.5) * interval '1 day', 'order', i, 'Due', '0') FROM generate_series(1, 30) i`

func newConsoleOutbox(t *testing.T) *brokenOutbox {
	t.Helper()
	b := newEmptyOutbox(t, "")
	b.db.Exec(t, consoleEvents)
	return b
}

// inATerminal returns a page of the console, and the command that it offers, if any.
func (b *brokenOutbox) inATerminal(link string) (page, command string) {
	b.t.Helper()
	page = b.console(http.MethodGet, "/"+link, nil).Body.String()
	if found := terminalCommand.FindStringSubmatch(page); found != nil {
		command = html.UnescapeString(found[1])
	}
	return page, command
}

// A command lists the events of its page, in the same order. Its own page is longer.
func TestAdviceListsWhatTheConsoleLists(t *testing.T) {
	t.Parallel()
	b := newConsoleOutbox(t)
	for _, params := range []string{
		"", "state=dead", "state=retrying", "state=published", "state=unpublished", "order=oldest",
		"after=4790", "before=4720", "before=4820", "order=oldest&after=4790", "order=oldest&before=4790",
		"aggregate=" + invoice, "aggregate=" + strings.ToUpper(invoice), "aggregate=order", "aggregate=order/17",
		"type=Sent+$1", "subscriber=-it's", "error-contains=error+3", "newer-than=180h&older-than=36h",
		"data=odd%3D1", "data=odd%3D1&after=4790&order=oldest", "find=odd%3D0",
	} {
		page, command := b.inATerminal("events?" + params)
		var want, got []string
		for _, row := range listedEvent.FindAllStringSubmatch(page, -1) {
			want = append(want, row[1])
		}
		var list events.Page
		b.must(json.Unmarshal([]byte(b.shell(command+" --limit 25 -o json 2>/dev/null")), &list))
		for _, e := range list.Events {
			got = append(got, fmt.Sprint(e.ID))
		}
		if strings.Contains(params, "before") { // The way back can end in a short page.
			got = got[:min(len(got), len(want))]
		}
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s lists %v, but %s lists %v", params, want, command, got)
		}
	}

	key := regexp.MustCompile(`-key \d+`)
	for _, params := range []string{"", "overdue", "key-prefix=-key+1"} {
		page, command := b.inATerminal("scheduled?" + params)
		rows := regexp.MustCompile(`(?s)<tbody.*</tbody>`).FindString(page)
		want := slices.Compact(key.FindAllString(rows, -1))
		got := key.FindAllString(b.shell(command+" --limit 25"), -1)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s lists %v, but %s lists %v", params, want, command, got)
		}
	}

	first, _ := b.inATerminal("scheduled")
	second := html.UnescapeString(regexp.MustCompile(`scheduled\?after=[^"]*`).FindAllString(first, 1)[0])
	for _, link := range []string{second, "events?newer-than=soon", "events?aggregate=order/", "events?subscriber=typo"} {
		if _, command := b.inATerminal(link); command != "" {
			t.Errorf("no command lists %s, but the page offers %s", link, command)
		}
	}
}

func TestAdviceDoesWhatTheConsoleDoes(t *testing.T) {
	t.Parallel()
	const state = `SELECT concat_ws(E'\n',
		(SELECT string_agg(concat_ws(' ', outbox_id, subscriber, onward, next_retry_at > now(), isfinite(next_retry_at)), ',' ORDER BY outbox_id, subscriber)
		 FROM events.outbox_owed),
		(SELECT string_agg(name, ',' ORDER BY name) FROM events.outbox_subscriber WHERE paused_at IS NOT NULL),
		(SELECT string_agg(key, ',' ORDER BY key) FROM events.outbox_scheduled))`
	for _, action := range []string{
		"retry&id=4711&id=4713", "retry&state=dead&aggregate=" + invoice, "retry&state=retrying&subscriber=-it's",
		"discard&id=4711&subscriber=-it's", "discard&state=dead&type=Sent+$1&error-contains=error+3",
		"pass&id=4713&subscriber=mail", "pass&state=retrying&older-than=180h", "resend&id=4712&subscriber=-it's",
		"pause&subscriber=-it's", "resume&subscriber=mail", "replay&subscriber=-it's&since=180h", "cancel&key=-key+7",
	} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			pressed := newConsoleOutbox(t)
			before := query[string](t, pressed.db, state)
			pressed.press("confirm?do=" + action)
			want := query[string](t, pressed.db, state)

			typed := newConsoleOutbox(t)
			_, command := typed.inATerminal("confirm?do=" + action)
			typed.follow(command)
			if got := query[string](t, typed.db, state); got != want || got == before {
				t.Errorf("%s leaves\n%s\nand the button\n%s", command, got, want)
			}
		})
	}
}

func TestAdviceOnATruncatedPayload(t *testing.T) {
	t.Parallel()
	b := newEmptyOutbox(t, "")
	b.db.Exec(t, `SELECT events.publish('order', 1, 'Big', data), events.schedule('big', now(), 'order', 1, 'Big', data)
		FROM to_jsonb(repeat('x', 1 << 20) || 'the end') data`)
	hint := regexp.MustCompile(`more bytes(?:: ([^<]*))?`)
	page, _ := b.inATerminal("event?id=4711")
	b.follow(hint.FindStringSubmatch(page)[1], "the end")
	page, _ = b.inATerminal("scheduled?key=big")
	if command := hint.FindStringSubmatch(page)[1]; command != "" {
		t.Errorf("%s cannot show a scheduled event", command)
	}
}
