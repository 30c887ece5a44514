package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// Two versions run in turn. The second skips the three refunds, and handles the payment.
func TestArchiveKeepsAndReportsWaits(t *testing.T) {
	t.Parallel()
	const mail = "--sink mail=discard --sink-types mail=Paid"
	for name, c := range map[string]struct{ group, first, second, command string }{
		"a dropped type": {
			"billing", "--sink l=stdout --sink-types l=Paid,Refund,Other", "--sink l=stdout --sink-types l=Paid",
			"outbox group forget-standby billing --subscriber billing/l --type Refund",
		},
		"a narrowed pattern without a group": {
			"", "--sink l=stdout --sink-types l=Paid,Ref*", "--sink l=stdout --sink-types l=Paid",
			"outbox group forget-standby '' --subscriber l --type 'Ref*'",
		},
		"a removed subscriber": {
			"billing", mail + " --sink l=stdout --sink-types l=Refund", mail, "outbox subscriber forget billing/l",
		},
		"the same without a group": {
			"", "--sink all=discard --sink l=stdout --sink-types l=Refund", "--sink all=discard", "outbox subscriber forget l",
		},
	} {
		for _, returns := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				db := pgtest.Database(t)
				run := func(flags string) string {
					return outboxOn(t, db, strings.Fields("run --once --log-level error --group="+c.group+" "+flags)...).succeeds(t).stdout
				}
				run(c.first)
				run(c.second)
				execSQL(t, db, "SELECT events.publish('order', i, CASE i WHEN 4 THEN 'Paid' ELSE 'Refund' END) FROM generate_series(1, 4) i")
				run(c.second)
				outboxOn(t, db, "archive").succeeds(t) // They have not outlived this retention.

				o := outboxOn(t, db, "archive", "--older-than", "1ns")
				advice := regexp.MustCompile("did not delete 3 old events .*`(.*)`").FindStringSubmatch(o.stderr)
				if o.code != cli.ExitFailure || o.stdout != "deleted 1 event\n" || advice == nil || advice[1] != c.command {
					t.Fatalf("got %+v, want a failure that advises %s", o, c.command)
				}
				execSQL(t, db, "DELETE FROM events.outbox WHERE published_at IS NOT NULL")
				eventually(t, db, 3, "SELECT count(*) FROM events.outbox")

				if !returns {
					args := strings.Fields(c.command + " --yes")[1:]
					for i := range args {
						args[i] = strings.Trim(args[i], "'")
					}
					outboxOn(t, db, args...).succeeds(t)
				} else if sent := run(c.first); strings.Count(sent, "\n") != 3 {
					t.Errorf("the first version got %s, want the three refunds", sent)
				}
				outboxOn(t, db, "archive", "--older-than", "1ns").succeeds(t)
				eventually(t, db, 0, "SELECT count(*) FROM events.outbox WHERE published_at IS NOT NULL")
			})
		}
	}
}

func TestNothingIsDeletedWithoutADurableCopy(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	ids := insert(t, db, 2)
	execSQL(t, db, "UPDATE events.outbox SET published_at = '2001-01-01' WHERE id = $1", ids[0])
	makeDeadLetters(t, db, "boom", ids[1])
	db.Exec(t, `CREATE UNLOGGED TABLE quick (id bigint, event jsonb);
		CREATE TABLE parted (id bigint, event jsonb) PARTITION BY RANGE (id);
		CREATE UNLOGGED TABLE part PARTITION OF parted DEFAULT`)
	link := filepath.Join(t.TempDir(), "link.ndjson")
	if err := os.Symlink(os.DevNull, link); err != nil {
		t.Fatal(err)
	}
	for to, says := range map[string]string{
		"-":                   "a pipe can lose the copy",
		"/dev/stdout":         "a pipe can lose the copy",
		link:                  "not a regular file",
		"table:pg_temp.old":   "unlogged or temporary",
		"table:public.quick":  "unlogged or temporary",
		"table:public.parted": "unlogged or temporary",
	} {
		for _, command := range []string{"archive", "archive --dry-run", "dead discard --all --yes"} {
			o := outboxOn(t, db, append(strings.Fields(command), "--to", to)...)
			if o.code == cli.ExitOK || !strings.Contains(o.stderr, says) {
				t.Errorf("%s --to %s: got %+v, want a failure with %q", command, to, o, says)
			}
		}
	}
	eventually(t, db, 2, "SELECT count(*) FROM events.outbox")
}
