//go:build unix

package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// onlyGroupIsDown returns the texts for an outage of [testGroup], with more texts for all tools.
func onlyGroupIsDown(more ...string) expectedTexts {
	headline := []string{"Nobody delivers"}
	return expectedTexts{all: append(more, "Group "+testGroup+" is down"), status: headline, console: headline}
}

func TestDrillNobodyDelivers(t *testing.T) {
	t.Parallel()
	d := startDrill(t)
	d.stopWorker()
	d.publishLate(1)
	d.observe(onlyGroupIsDown("Start its program again", "If it is permanently gone", "!outbox run", "!is stuck"))

	d.startWorker(d.db)
	d.ended("obody delivers", "is down")
	d.delivered("1")
}

func TestDrillForeignSessionHoldsTheWorkersLock(t *testing.T) {
	t.Parallel()
	inBothGroups(t, testDrillForeignSessionHoldsTheWorkersLock)
}

func testDrillForeignSessionHoldsTheWorkersLock(t *testing.T, g workerGroup) {
	d := startDrill(t, g.flag())
	d.stopWorker()
	number := query[int16](t, d.db, "SELECT COALESCE(min(number), 0) FROM events.outbox_group WHERE name = $1", g)
	holder := d.session("script", fmt.Sprintf("SELECT pg_advisory_lock(%d, 0)", pgnames.KeysOf(number).Owner)).PgConn().PID()
	d.startWorker(d.db, g.flag())
	d.publish(1)
	want := expectedTexts{all: []string{"obody delivers", fmt.Sprintf("session %d (script", holder), "!program again"}}
	if g != "" {
		want = onlyGroupIsDown(fmt.Sprintf("Session %d (script", holder), "!program again", "!forget")
	}
	v := d.observe(want)

	command := d.doctorsRemedy(v, "workers")
	if !strings.HasSuffix(v.report.Summary, command) {
		t.Errorf("doctor advises %q, and status says %q", command, v.report.Summary)
	}
	d.follow(command)
	d.ended("obody delivers", "is down")
	d.delivered("1")
}

// runOnce starts another worker, and stops it once it is ready.
func (d *drill) runOnce(args ...string) {
	d.t.Helper()
	other := startWorker(d.t, d.db, args...)
	other.stop()
	other.ends(d.t)
}

const registeredNames = "SELECT string_agg(name, ' ' ORDER BY name) FROM events.outbox_subscriber"

func TestDrillGroupIsDown(t *testing.T) {
	t.Parallel()
	d := startDrill(t, "--group", "shop")
	d.runOnce("--group", "search", "--sink", "index=discard")
	d.publish(1)
	v := d.observe(expectedTexts{all: []string{"Group search is down", "Start its program again", "!outbox run"}})

	d.follow(d.remedies(v, status.ProblemDown)[1].Command)
	d.ended("is down")
	d.delivered("1")
	eventually(t, d.db, "shop/mail", registeredNames)
}

func TestDrillSubscriberIsMissing(t *testing.T) {
	t.Parallel()
	d := startDrill(t, "--group", "shop", "--sink", "receipts=discard")
	d.stopWorker()
	d.startWorker(d.db, "--group", "shop")
	d.publish(1)
	v := d.observe(expectedTexts{all: []string{"shop/receipts is missing", "with this subscriber"}})

	d.follow(d.remedies(v, status.ProblemMissing)[1].Command)
	d.ended("is missing")
	d.delivered("1")
	eventually(t, d.db, "shop/mail", registeredNames)
}

// A canary stands by, and is rolled back. A pooled standby has no session, so only its report tells
// the two states apart.
func TestDrillProgramsDifferAndEventsWait(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	for _, mode := range []string{"--pooled=false", "--pooled"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			d := startDrill(t, mode, "--group", "shop")
			canary := d.startProcess(d.db, mode, "--group", "shop", "--sink", "canary=discard", "--sink-unrelated-subscriber", "canary=mail")
			d.publish(1)
			v := d.observe(expectedTexts{all: []string{"Another program stands by in group shop", "with canary", "!forget"}})

			// The advice is to stop the program that does not belong here. The text says where it
			// runs.
			named := regexp.MustCompile(`delivers\. The worker on \S+ \(process (\d+)`).FindStringSubmatch(v.status)
			if named == nil || named[1] != strconv.Itoa(canary.Process.Pid) {
				t.Fatalf("the standby is process %d: %s", canary.Process.Pid, v.status)
			}
			send(t, canary, syscall.SIGTERM)
			v = d.observe(expectedTexts{all: []string{"for a new version of shop/canary", "!Another program"}})

			d.follow(d.remedies(v, status.ProblemAwaited)[1].Command)
			d.ended("new version")
			d.delivered("1")
			eventually(t, d.db, "shop/mail", registeredNames)
		})
	}
}
