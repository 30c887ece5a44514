package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestRunLogsReadyOnce(t *testing.T) {
	t.Parallel()
	r := startWorker(t, pgtest.Database(t), "--group", "relay", "--sink", "all=stdout", "--sink", "none=discard")
	r.stop()
	r.ends(t)
	log := r.stderr.String()
	ready := regexp.MustCompile(`.*"message":"ready".*`).FindAllString(log, -1)
	if len(ready) != 1 {
		t.Fatalf("want one ready line:\n%s", log)
	}
	for _, field := range []string{
		`"level":"info"`, `"group":"relay"`, `"subscribers":["relay/all","relay/none"]`,
		`"version":`, `"sink":`, `"signed":`, `"server":`, `"database":`, `"traces":false`,
	} {
		if strings.Count(ready[0], field) != 1 {
			t.Errorf("want %s once in %s", field, ready[0])
		}
	}
	if strings.Count(log, `"signed":`) != 1 {
		t.Errorf("other lines have the fields of the ready line:\n%s", log)
	}
}
