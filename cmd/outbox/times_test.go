//go:build unix

package main

import (
	"regexp"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var timeOfDay = regexp.MustCompile(`(?:^|[\sT])\d\d:\d\d(?::\d\d)?((?:\s+UTC)*Z?)`)

func TestTimesNameTheirZone(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	insert(t, d.db, 2)
	d.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, paused_at) VALUES ('mail', now());
		INSERT INTO events.outbox_minute VALUES (date_trunc('minute', now()), gen_random_uuid(), '{}');
		SELECT events.schedule('later', now() + interval '1 day', 'order', 1, 'Due', '0')`)
	check := func(source, text string) {
		t.Helper()
		times := timeOfDay.FindAllStringSubmatch(text, -1)
		if len(times) == 0 {
			t.Errorf("%s shows no time:\n%s", source, text)
		}
		for _, found := range times {
			if found[1] != " UTC" && found[1] != "Z" {
				t.Errorf("%s shows %q:\n%s", source, found[0], text)
			}
		}
	}
	for _, line := range []string{
		"status", "subscriber list", "pause mail", "events show 4711", "events list --data n=1", "tail --follow=false",
		"scheduled list", "migrate status",
	} {
		check(line, onTerminal(t, d.db, 200, arguments(line)...))
		check(line+" in a pipe", advises(t, d.db, line).stdout)
	}
	for _, path := range []string{"/", "/subscriber?name=mail", "/events?data=n%3D3"} {
		text, err := d.page(path)
		if err != nil {
			t.Fatal(err)
		}
		check(path, text)
	}
}
