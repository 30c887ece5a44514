package roster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// fate is what has become of an event before a new subscriber of Paid and Refund starts. Another
// group subscribes to Paid and Login.
type fate int

const (
	longPublished fate = iota
	justPublished      // after Since, or while the subscriber's worker stands by
	unreadByOther
	retriedByOther
	deadOfOther
	unclaimed
	unreadByAll // it has no subscriber, and no worker has seen it yet
	otherType
	fates
)

type pastEvent struct {
	id        int64
	aggregate int
	fate      fate
}

type beginning string

const (
	byDefault    beginning = "by default"
	withSince    beginning = "with Since"
	asStandby    beginning = "as a standby"
	withBeginNow beginning = "with BeginNow"
)

// reaches reports whether the subscriber would get an event that is alone in its aggregate.
func (b beginning) reaches(f fate) bool {
	switch f {
	case justPublished:
		return b == withSince || b == asStandby
	case unreadByOther, retriedByOther, unreadByAll:
		return b != withBeginNow
	}
	return f == unclaimed
}

// checkTail checks which of an aggregate's events the subscriber gets.
func (f *fixture) checkTail(b beginning, events []pastEvent, gets func(pastEvent) bool) {
	isOnlyItsOwn := func(e pastEvent) bool { return b.reaches(e.fate) && (e.fate == unclaimed || e.fate == unreadByAll) }
	isOutOfReach := func(e pastEvent) bool { return !b.reaches(e.fate) }
	for i, e := range events {
		isNeeded := slices.ContainsFunc(events[:i+1], isOnlyItsOwn)
		switch {
		case !gets(e) && slices.ContainsFunc(events[:i], gets):
			f.Errorf("event %d of %v is skipped, want it delivered like an earlier one", e.id, events)
		case !gets(e) && (isNeeded || !slices.ContainsFunc(events[i:], isOutOfReach)):
			f.Errorf("event %d of %v is skipped, want it delivered: no tail would break", e.id, events)
		case gets(e) && isOutOfReach(e) && !isNeeded:
			f.Errorf("event %d of %v is delivered, want it skipped: no tail needs it", e.id, events)
		}
	}
}

func (f *fixture) publishPast(e pastEvent) {
	eventType := map[fate]string{unclaimed: "Refund", unreadByAll: "Refund", otherType: "Login"}[e.fate]
	f.exec(`INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload, occurred_at, published_at)
		VALUES ('order', md5($1)::uuid, COALESCE(NULLIF($2, ''), 'Paid'), '{}', now() - interval '3 days',
			CASE WHEN $3 THEN now() - interval '2 days' END)`,
		fmt.Sprint(e.aggregate), eventType, e.fate == longPublished || e.fate == otherType)
	f.group = "crm"
	switch e.fate {
	case retriedByOther:
		f.fail("sync", retry, e.id)
	case deadOfOther:
		f.fail("sync", dead, e.id)
	case unclaimed:
		f.fail("", dead, e.id)
	}
	f.group = named
}

// begin starts the subscriber, and finishes its backfill.
func (f *fixture) begin(b beginning, events []pastEvent, pageSize int64) {
	const release = "ledger=Paid,Refund"
	if b == asStandby {
		f.standBy(release)
	}
	for _, e := range events {
		if e.fate == justPublished {
			f.stamp(e.id)
		}
	}
	f.deploy(release, func(r *Registrar) {
		r.BeginNow = b == withBeginNow
		if b == withSince {
			r.Since = time.Now().Add(-24 * time.Hour)
		}
		if pageSize == 2 {
			pagesOfTwo(r)
		}
	})
	for f.query("SELECT name FROM events.outbox_subscriber WHERE walked IS NOT NULL") != "" {
		_, err := eventsdb.New(f.conn).Walk(f.Context(), eventsdb.WalkParams{Subscriber: "shop/ledger", PageSize: pageSize})
		f.must(err)
	}
}

func TestNewSubscriberGetsUnbrokenTails(t *testing.T) {
	t.Parallel()
	const aggregates = 6
	var stories []story
	for seed := range uint64(16) {
		random := rand.New(rand.NewPCG(seed, 0))
		b := []beginning{byDefault, withSince, asStandby, withBeginNow}[seed%4]
		stories = append(stories, story{fmt.Sprint(seed, " ", b), named, func(f *fixture) {
			f.deployIn("crm", "sync=Paid,Login")
			var events []pastEvent
			for id := range int64(24) {
				e := pastEvent{id + 1, random.IntN(aggregates), fate(random.IntN(int(fates)))}
				events = append(events, e)
				f.publishPast(e)
			}
			f.begin(b, events, []int64{2, 100}[seed/4%2])
			_, got, _ := strings.Cut(strings.ReplaceAll(f.query(undelivered), "=due", ""), "ledger:")
			for aggregate := range aggregates {
				own := slices.DeleteFunc(slices.Clone(events), func(e pastEvent) bool { return e.aggregate != aggregate || e.fate == otherType })
				f.checkTail(b, own, func(e pastEvent) bool { return slices.Contains(strings.Fields(got), fmt.Sprint(e.id)) })
			}
		}})
	}
	playStories(t, stories)
}

// stampDuring lets the other group stamp during the transaction that adds a subscriber, after n of
// its statements, and returns the name of the next one. A slow stamp, such as one with a hook,
// commits only once the takeover has ended or waits for it.
func (f *fixture) stampDuring(n int, slow bool) (next string) {
	var stamper sync.WaitGroup
	defer stamper.Wait()
	var ended atomic.Bool
	defer ended.Store(true)
	f.wire.fails = func(statement string) bool {
		if begin := slices.Index(f.wire.statements, "BEGIN"); begin < 0 || len(f.wire.statements)-1 != begin+n {
			return false
		}
		next = statement
		tx, err := f.db.Pool.Begin(f.Context())
		f.must(err)
		_, err = eventsdb.New(tx).Stamp(f.Context(), eventsdb.StampParams{ToID: 2, GroupName: "crm"})
		f.must(err)
		if !slow {
			f.must(tx.Commit(f.Context()))
			return false
		}
		stamper.Go(func() {
			for blocks := false; !blocks && !ended.Load() && err == nil; {
				err = tx.QueryRow(f.Context(), "SELECT pg_blocking_pids($1) <> '{}'", f.conn.PgConn().PID()).Scan(&blocks)
			}
			if err := errors.Join(err, tx.Commit(f.Context())); err != nil {
				f.Error(err)
			}
		})
		return false
	}
	f.deploy("ledger=Paid,Refund")
	f.wire.fails = nil
	return next
}

func TestNoStampBreaksATailDuringTheTakeover(t *testing.T) {
	t.Parallel()
	var stories []story
	for name, prepare := range map[string]func(*fixture){
		"the later event":   func(f *fixture) { f.fail("sync", retry, 1) },
		"the earlier event": func(f *fixture) { f.stamp(2) },
	} {
		for _, slow := range []bool{false, true} {
			stories = append(stories, story{fmt.Sprintf("%s, slow=%t", name, slow), named, func(f *fixture) {
				var next string
				for n := 1; next != "commit"; n++ {
					f.empty()
					f.deployIn("crm", "sync=Paid,Refund")
					f.publish("Paid Refund")
					f.group = "crm"
					f.process("sync", 1, 2)
					prepare(f)
					f.group = named
					next = f.stampDuring(n, slow)
					if strings.HasSuffix(f.query(undelivered), "ledger: 1") {
						f.Errorf("after a stamp just before %s, the subscriber gets event 1 without event 2", next)
					}
				}
			}})
		}
	}
	playStories(t, stories)
}

// These events are delivered although a later one of their aggregate is not.
func TestEventsThatNoTailSkips(t *testing.T) {
	t.Parallel()
	overtaken := func(f *fixture) {
		f.publish("Paid Refund")
		f.stamp(2)
	}
	playStories(t, []story{
		{"the subscriber is the first", named, func(f *fixture) {
			overtaken(f)
			f.deploy("ledger=Paid,Refund")
			f.wantUndelivered("ledger: 1")
		}},
		{"it may replace the service's own poller", named, func(f *fixture) {
			f.addOwnPoller()
			overtaken(f)
			f.deployIn("crm", "sync=*")
			f.deploy("ledger=Paid,Refund")
			f.wantUndelivered("crm/sync: 1; own-poller: 1; ledger: 1")
			f.exec("DELETE FROM events.outbox_subscriber WHERE name = 'own-poller'")
			f.deploy("ledger=Paid,Refund mail=Paid,Refund")
			f.wantUndelivered("crm/sync: 1; ledger: 1; mail: 1")
		}},
		{"the event commits after the standby is ready", named, func(f *fixture) {
			f.deployIn("crm", "sync=*")
			late, err := f.db.Pool.BeginTx(f.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
			f.must(err)
			_, err = late.Exec(f.Context(), `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
				VALUES ('order', md5('1')::uuid, 'Paid', '{}')`)
			f.must(err)
			f.publish("Paid")
			f.stamp(2)
			f.standBy("ledger=Paid")
			f.must(late.Commit(f.Context()))
			f.deploy("ledger=Paid")
			f.wantUndelivered("crm/sync: 1 2; ledger: 1")
		}},
		{"the type moves", named, func(f *fixture) {
			f.deployIn("crm", "sync=*")
			f.deploy("ledger=Paid")
			overtaken(f)
			f.deploy("books=Paid<ledger,Refund")
			f.wantUndelivered("crm/sync: 1 2; books: 1")
		}},
	})
}
