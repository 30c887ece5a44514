//go:build unix

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/operate/states"
)

// TestAgedOutbox follows the operator's pages on an outbox of real age and size. Each section gets
// a copy of [buildAgedOutbox], and must run all its steps, except those of [touchesNoEvents].
func TestAgedOutbox(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	template := buildAgedOutbox(t)
	begin := func(t *testing.T) *walkthrough { return walkthroughOn(t, pgtest.Copy(t, template)) }
	for page, drills := range map[string]agedDrills{
		"operations.md": agedOperations,
		"recovery.md":   agedRecovery,
		"adopting.md":   agedAdoption,
	} {
		t.Run(page, func(t *testing.T) {
			t.Parallel()
			walkThroughFrom(t, stepsOnEvents(t, "docs/"+page), drills.scenes(), begin)
		})
	}
}

// touchesNoEvents matches the steps that neither select nor change events.
var touchesNoEvents = regexp.MustCompile(`^(export|curl|zcat|goose) |\./your-service|` +
	`pg_terminate_backend|pg_stat_activity|REINDEX INDEX|(CREATE|DROP) VIEW events\.outbox`)

// stepsOnEvents is [printedSteps] without the steps of [touchesNoEvents]. It joins the sections of
// [movingInPlace].
func stepsOnEvents(t *testing.T, page string) map[string][]string {
	t.Helper()
	sections := printedSteps(t, page)
	for _, heading := range movingInPlace {
		sections[adoptInPlace] = append(sections[adoptInPlace], sections[heading]...)
		delete(sections, heading)
	}
	for heading, steps := range sections {
		sections[heading] = slices.DeleteFunc(steps, touchesNoEvents.MatchString)
	}
	maps.DeleteFunc(sections, func(_ string, steps []string) bool { return len(steps) == 0 })
	return sections
}

// agedDrill is a walkthrough on a copy of the aged outbox. It begins without workers, and keeps two
// rules:
//
//   - A publisher's transaction stays open. Locks conflict in both directions, so a step that would
//     block publishers cannot finish.
//   - In the end, the ledger has booked each payment once, unless it is a dead letter.
type agedDrill struct {
	*walkthrough
	services  *agedServices
	publisher *pgx.Conn // nil after its commit

	// These are the exceptions to the ledger's rule. The page must warn of each.
	bookedTwice, neverBooked int
}

// firstNewEvent is the id that a drill's first event gets.
const firstNewEvent = agedEvents + 1

// isNew and isFirstNew select the events that a drill has published.
var (
	isNew      = fmt.Sprint("id >= ", firstNewEvent)
	isFirstNew = fmt.Sprint("id = ", firstNewEvent)
)

// agedDrills has the drills of a page, by heading.
type agedDrills map[string]func(*testing.T, *agedDrill)

func (drills agedDrills) scenes() map[string]func(*testing.T, *walkthrough) {
	scenes := map[string]func(*testing.T, *walkthrough){}
	for heading, drill := range drills {
		scenes[heading] = func(t *testing.T, w *walkthrough) {
			a := &agedDrill{walkthrough: w, services: newAgedServices(t, w.db)}
			a.beginPublisher()
			drill(t, a)
			a.commitPublisher()
			a.checkLedger()
		}
	}
	return scenes
}

// beginPublisher takes the table lock of an INSERT. A real INSERT would also get a transaction id,
// which keeps the other tests on this server from removing dead rows.
func (a *agedDrill) beginPublisher() {
	a.t.Helper()
	a.publisher = a.db.Connect(a.t)
	_, err := a.publisher.Exec(a.t.Context(), "BEGIN; LOCK events.outbox IN ROW EXCLUSIVE MODE")
	if err != nil {
		a.t.Fatal(err)
	}
}

// commitPublisher ends the open transaction. A drill calls it only before a step that is meant to
// wait for publishers.
func (a *agedDrill) commitPublisher() {
	a.t.Helper()
	if a.publisher == nil {
		return
	}
	_, err := a.publisher.Exec(a.t.Context(), "COMMIT")
	if err != nil {
		a.t.Fatalf("the publisher's transaction: %v", err)
	}
	_ = a.publisher.Close(a.t.Context())
	a.publisher = nil
}

var rowsRead = regexp.MustCompile(`rows read: (\d+)`)

// psqlWhilePublishersWait runs a transaction that blocks publishers, as its page says. To bound
// their wait without a clock, it limits the number of rows that the transaction reads.
func (a *agedDrill) psqlWhilePublishersWait(script string) {
	a.t.Helper()
	const (
		limit = 5 * agedEvents
		count = "SELECT 'rows read: ' || sum(seq_tup_read + coalesce(idx_tup_fetch, 0)) FROM pg_stat_xact_user_tables;"
	)
	a.commitPublisher()
	out := a.psql(strings.Replace(script, "COMMIT;", count+"COMMIT;", 1))
	found := rowsRead.FindStringSubmatch(out)
	if found == nil {
		a.t.Fatalf("the script has no COMMIT:\n%s", script)
	}
	rows, err := strconv.Atoi(found[1])
	if err != nil || rows > limit {
		a.t.Errorf("publishers wait while the script reads %s rows, want at most %d:\n%s", found[1], limit, script)
	}
}

// checkLedger lets the workers finish, and counts the payments that were not booked exactly once.
func (a *agedDrill) checkLedger() {
	a.t.Helper()
	a.catchUp()
	a.expectRows(a.bookedTwice, "payments that were booked again", "TABLE ledger EXCEPT ALL SELECT DISTINCT * FROM ledger")
	a.expectRows(a.neverBooked, "payments that are neither booked nor dead", `
		SELECT payload -> 'data' FROM events.outbox WHERE event_type = 'InvoicePaid'
		EXCEPT SELECT payload -> 'data' FROM events.outbox_failures WHERE subscriber IN ('billing/ledger', 'own-poller', '')
		EXCEPT SELECT to_jsonb(payment) FROM ledger`)
}

// catchUp starts the workers, and waits until only dead letters are undelivered.
func (a *agedDrill) catchUp() {
	a.t.Helper()
	a.services.start()
	const backlog = `SELECT (SELECT count(*) FROM events.outbox_owed WHERE next_retry_at < 'infinity')
		+ (SELECT count(*) FROM events.outbox WHERE published_at IS NULL AND next_retry_at IS DISTINCT FROM 'infinity')`
	// The rate of deliveries depends on the machine's load. So each wait needs only a little
	// progress, and fails if the workers stall. Growth is progress too, because a replay begins with
	// one row per aggregate, which the worker expands into one row per event.
	const progressed = "SELECT backlog = 0 OR abs(backlog - $1) >= 100 FROM (" + backlog + ") q (backlog)"
	left := query[int](a.t, a.db, backlog)
	for left > 0 {
		eventually(a.t, a.db, true, progressed, left)
		left = query[int](a.t, a.db, backlog)
	}
}

// pay publishes n payments of order/42.
func (a *agedDrill) pay(n int) {
	a.t.Helper()
	a.db.Exec(a.t, "SELECT events.publish('order', 42, 'InvoicePaid', to_jsonb(nextval('numbers'))) FROM generate_series(1, $1::int)", n)
}

// eventsBySubscriber has a condition on events.outbox for each subscriber, except for the ledger.
type eventsBySubscriber map[string]string

func forEverySubscriber(where string) eventsBySubscriber {
	return eventsBySubscriber{agedAnalytics: where, agedReceipts: where, agedIndex: where}
}

// expectDelivered lets the workers catch up. Since the previous call, they must have delivered
// exactly the wanted events, once each, and in the order of each aggregate.
func (a *agedDrill) expectDelivered(want eventsBySubscriber) {
	a.t.Helper()
	a.catchUp()
	received := a.services.takeReceived()
	for subscriber := range a.services.types {
		var got, wanted []int64
		latest := map[uuid.UUID]int64{}
		for _, e := range received[subscriber] {
			if e.ID <= latest[e.AggregateID] {
				a.t.Fatalf("%s got event %d after event %d of the same aggregate", subscriber, e.ID, latest[e.AggregateID])
			}
			latest[e.AggregateID] = e.ID
			got = append(got, e.ID)
		}
		slices.Sort(got)
		if want[subscriber] != "" {
			wanted = a.ids(want[subscriber])
		}
		if !slices.Equal(got, wanted) {
			a.t.Errorf("%s got %d events, want the %d with %q", subscriber, len(got), len(wanted), want[subscriber])
		}
	}
}

// ids returns the ids of the events that meet a condition. There must be some.
func (a *agedDrill) ids(where string) []int64 {
	a.t.Helper()
	ids := query[[]int64](a.t, a.db, "SELECT array_agg(id ORDER BY id) FROM events.outbox WHERE "+where)
	if len(ids) == 0 {
		a.t.Fatalf("no event has %s", where)
	}
	return ids
}

func (a *agedDrill) expectRows(want int, what, sql string) {
	a.t.Helper()
	got := query[int](a.t, a.db, "SELECT count(*) FROM ("+sql+") q")
	if got != want {
		a.t.Errorf("got %d %s, want %d", got, what, want)
	}
}

func (a *agedDrill) expectDead(want int) {
	a.t.Helper()
	a.expectRows(want, "dead letters", "SELECT FROM events.outbox_failures WHERE dead")
}

// readJSON runs a command with JSON output, and decodes that into result.
func (a *agedDrill) readJSON(line string, result any) {
	a.t.Helper()
	out := a.shell("OUTBOX_OUTPUT=json 2>/dev/null " + line)
	err := json.Unmarshal([]byte(out), result)
	if err != nil {
		a.t.Fatalf("%s: %v\n%s", line, err, out)
	}
}

// expectListed runs a list, whose first page must have an event.
func (a *agedDrill) expectListed(line string, id int64) {
	a.t.Helper()
	var page struct{ Events []states.Event }
	a.readJSON(line, &page)
	if !slices.ContainsFunc(page.Events, func(e states.Event) bool { return e.ID == id }) {
		a.t.Errorf("%s lists %d events, but not event %d", line, len(page.Events), id)
	}
}

// quoted returns a command or a condition that a page must show within a sentence.
func (a *agedDrill) quoted(page, code string) string {
	a.t.Helper()
	if !strings.Contains(manualPage(a.t, "docs/"+page), "`"+code+"`") {
		a.t.Errorf("%s does not show `%s`", page, code)
	}
	return code
}

// expectException checks that the exceptions to exactly-once delivery link to a section.
func (a *agedDrill) expectException(link string) {
	a.t.Helper()
	if !strings.Contains(manualPage(a.t, "docs/handlers.md"), "("+link+")") {
		a.t.Errorf("%s can book a payment again, but handlers.md does not list it", link)
	}
}
