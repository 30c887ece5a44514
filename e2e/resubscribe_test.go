package e2e_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/status"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

func (r *running) logged(text string) {
	r.t.Helper()
	if !strings.Contains(r.log.String(), text) {
		r.t.Errorf("the log lacks %s", text)
	}
}

// advised waits until a problem of the given kind has the command among its remedies.
func (p *programs) advised(kind status.ProblemKind, command string) {
	p.t.Helper()
	pgtest.Eventually(p.t, func() error {
		if problems := fmt.Sprint(p.problems(kind)); !strings.Contains(problems, command) {
			return fmt.Errorf("%s is not among %s", command, problems)
		}
		return nil
	})
}

func TestDeliberateDropPagesNobody(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"shop", ""} {
		t.Run("group "+group, func(t *testing.T) {
			p := newPrograms(t)
			cfg := outbox.Config{Group: orUnnamed(group)}
			p.stop(p.start(cfg, "mail=Placed", "mail=Paid"))
			p.publishType("Paid", 3) // a backlog
			w := p.start(cfg, "mail=Placed")
			p.publishType("Paid", 4)
			p.allPublished()
			p.advised(status.ProblemAwaited, "outbox group forget-standby")
			overview, err := status.Look(t.Context(), p.db.Pool)
			p.must(err)
			if overview.Verdict != status.Well || len(overview.Problems) != 1 || overview.Problems[0].Events != 7 {
				t.Errorf("%s: %+v", overview.Verdict, overview.Problems)
			}

			archived, err := admin.Archive(t.Context(), p.db.Pool, admin.ArchiveOptions{Retention: time.Microsecond, DryRun: true})
			if err != nil || archived.Events != 0 || archived.Waiting != 7 {
				t.Errorf("the archive: got %+v (%v), want 7 waiting events and none deleted", archived, err)
			}
			p.db.Exec(t, "DELETE FROM events.outbox")
			p.rows(7, "true")

			_, err = actions.ForgetAwaited(t.Context(), p.db.Pool, group, "", nil)
			p.must(err)
			p.db.Exec(t, "DELETE FROM events.outbox WHERE id = 1")
			p.rows(6, "true")
			p.publishType("Paid", 2)
			p.allPublished()
			p.deadLetters(0)
			p.stop(w)
			w = p.start(cfg, "mail=Placed", "mail=Paid")
			p.publishType("Paid", 1)
			p.gotInOrder(w, "mail", 1)
		})
	}
}

// Each of two waiting types returns by itself, and one of them is dropped twice.
func TestDroppedTypesReturnOneByOne(t *testing.T) {
	p := newPrograms(t)
	releases := [][]string{{"mail=A", "mail=B", "mail=C"}, {"mail=A"}, {"mail=A", "mail=B"}, {"mail=A"}, {"mail=*"}}
	for _, subscribers := range releases {
		w := p.start(outbox.Config{Group: "shop"}, subscribers...)
		for _, eventType := range []string{"A", "B", "C"} {
			p.publishType(eventType, 1)
		}
		p.rows(0, "published_at IS NULL OR EXISTS (SELECT FROM events.outbox_owed)")
		p.stop(w)
	}
	p.exactly("mail", 3*len(releases))
}

// The standby's period ends when a third release adds the type, and that release leaves the period
// alone, as those before schema 20 do. Its events must not count as skipped.
func TestEventBelongsToItsLastPeriod(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	old := p.start(cfg, "mail=Placed")
	p.stop(p.start(cfg, "mail=Placed", "mail=Paid"))
	p.stop(old)
	p.publishType("Paid", 3)
	p.db.Exec(t, `UPDATE events.outbox_subscriber SET types = '{Paid,Placed}', patterns = '{Paid,Placed}';
		INSERT INTO events.outbox_mark VALUES ('shop/mail', 0, B'0111'::bit(1024))`)
	p.publishType("Paid", 1)
	p.gotInOrder(p.start(cfg, "mail=Placed", "mail=Paid"), "mail", 1)
}

func TestWiderPatternRepeatsNothing(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	old := p.start(cfg, "mail=OrderA")
	standby := p.start(cfg, "mail=Order*")
	p.publishType("OrderA", 5)
	p.publishType("OrderB", 5)
	p.rows(5, "published_at IS NOT NULL AND event_type = 'OrderA'")
	p.awaitUnclaimed(5)
	p.stop(old)
	p.gotInOrder(standby, "mail", 10)
}

// A standby's new subscriber begins with the events that were unpublished when it became ready.
// Outside its checkpoint, they would be left to the sweep.
func TestStandbyBeginsWithUnpublishedEvents(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	p.stop(p.start(outbox.Config{Group: "relay"}, "relay"))
	old := p.start(cfg, "mail")
	p.publish(5)
	standby := p.start(cfg, "mail", "ledger")
	p.start(outbox.Config{Group: "relay"}, "relay")
	p.publish(2)
	p.allPublished()
	p.stop(old)
	p.gotInOrder(standby, "ledger", 7)
	standby.logged(`"subscriber":"shop/ledger","events":5,`)
}

func TestStrayProgramHoldsUpOnlyTheArchive(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	p.start(cfg, "mail")
	stray := p.start(cfg, "stray<!mail")
	p.publish(10)
	p.allPublished()
	p.db.Exec(t, "DELETE FROM events.outbox")
	p.rows(10, "true")

	p.stop(stray)
	_, err := actions.ForgetAwaited(t.Context(), p.db.Pool, "shop", "", nil)
	p.must(err)
	p.db.Exec(t, "DELETE FROM events.outbox")
	p.rows(0, "true")
}

// TestReplicasClaimTogether has two replicas take over at once, while more events wait for their
// type than one transaction claims.
func TestReplicasClaimTogether(t *testing.T) {
	p := newPrograms(t)
	const events = 4000
	old := p.start(outbox.Config{}, "mail=Placed")
	p.db.Exec(t, insertTyped, "Paid", events, events)
	p.awaitUnclaimed(events)
	// A slow claim lets the second replica arrive during the first page.
	p.db.Exec(t, `CREATE FUNCTION public.slow() RETURNS trigger LANGUAGE plpgsql AS
		$$ BEGIN PERFORM pg_sleep(0.4) WHERE EXISTS (SELECT FROM gone WHERE subscriber = ''); RETURN NULL; END $$`)
	p.db.Exec(t, "CREATE TRIGGER slow AFTER DELETE ON events.outbox_owed REFERENCING OLD TABLE AS gone EXECUTE FUNCTION public.slow()")
	first := p.start(outbox.Config{}, "mail=Placed", "mail=Paid")
	second := p.start(outbox.Config{}, "mail=Placed", "mail=Paid")
	p.stop(old)
	p.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT aggregate_type, aggregate_id, event_type, payload FROM events.outbox ORDER BY id DESC LIMIT 100`)
	p.wait(t, "mail", events+100)
	p.stop(first)
	p.gotInOrder(second, "mail", events+100)
}

func TestNewSubscriberInheritsNoDeadLetter(t *testing.T) {
	t.Parallel()
	for name, program := range map[string]struct {
		group string
		new   []string
	}{
		"in the same program": {new: []string{"mail=Bad", "mail=Good", "ledger"}},
		"in a named group":    {group: "books", new: []string{"ledger"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			old := p.startFailing(outbox.Config{Group: unnamed}, outbox.Undeliverable(errors.New("broken")))
			p.publishType("Bad", 1)
			p.publishType("Good", 1)
			p.rows(2, "next_retry_at = 'infinity' OR published_at IS NOT NULL")
			p.stop(old)
			w := p.start(outbox.Config{Group: orUnnamed(program.group)}, program.new...)
			// This event has the same aggregate, so a redelivered dead letter would arrive before
			// it.
			p.publishType("Other", 1)
			p.rows(1, "event_type = 'Other' AND EXISTS (SELECT FROM events.outbox_mark m WHERE m.subscriber LIKE '%ledger' AND get_bit(m.bits, id::int) = 1)")
			p.stop(w)
			p.exactly("ledger", 1)
			p.deadLetters(1)
		})
	}
}

func TestNewSubscriberAndOldEvents(t *testing.T) {
	p := newPrograms(t)
	p.stop(p.start(outbox.Config{Group: "relay"}, "relay"))
	p.publish(100)
	p.start(outbox.Config{Group: "all"}, "all").logged(`"subscriber":"all/all","events":100,"at_least":false,"kept_by":["relay"]`)
	p.publish(6000) // more than a page

	cfg := outbox.Config{Group: "now", BeginNow: true}
	first := p.start(cfg, "first")
	p.publish(1)
	standby := p.start(cfg, "first", "second")
	p.publish(2)
	p.stop(first)
	p.wait(t, "second", 2)
	p.stop(standby)
	p.publish(4) // Only a first start skips events.
	p.start(outbox.Config{Group: "relay"}, "relay")
	p.gotInOrder(p.start(cfg, "first", "second"), "first", 7)
	p.exactly("second", 6)
}

// More events move than one page holds, and than the history's trigger records.
func TestLargeMoveWithAReplay(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	w := p.start(cfg, "mail=Placed", "mail=Paid")
	p.db.Exec(t, insertTyped, "Paid", 11_000, 500)
	p.gotInOrder(w, "mail", 11_000)
	_, err := actions.Replay(t.Context(), p.db.Pool, "shop/mail", actions.ReplayOptions{Since: time.Now().Add(-time.Hour)})
	p.must(err)
	p.publishType("Paid", 10)
	p.gotInOrder(p.start(cfg, "mail=Placed", "ledger=Paid<mail"), "ledger", 11_010)
	p.exactly("mail", 11_000)
}

// A standby was checked against an earlier version than the one that it would now replace. It must
// neither take over nor keep the next version from doing so.
func TestStandbyThatNowNeedsADeclaration(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	p.stop(p.start(cfg, "audit=Placed"))
	other := p.db.Connect(t) // It stands for a version that takes over and adds "ledger".
	_, err := other.Exec(t.Context(), "SELECT pg_advisory_lock($1, 0)", pgnames.KeysOf(1).Owner)
	p.must(err)
	canary := p.start(cfg, "audit=Placed", "books=Paid")
	p.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, types, patterns, since)
		VALUES ('shop/ledger', 'shop', '{Paid}', '{Paid}', '-infinity')`)
	p.must(other.Close(t.Context()))
	pgtest.Eventually(t, func() error {
		if log := canary.log.String(); !strings.Contains(log, "this deploy takes") {
			return fmt.Errorf("the log names no refusal: %s", log)
		}
		return nil
	})
	p.publishType("Paid", 5)
	p.gotInOrder(p.start(cfg, "audit=Placed", "ledger=Paid"), "ledger", 5)
	p.stop(canary)
	p.exactly("books", 0)
}

func TestGroupRenameAfterTheDeploy(t *testing.T) {
	t.Parallel()
	for _, names := range [][2]string{{"shop", "store"}, {"", "store"}, {"shop", ""}} {
		t.Run(fmt.Sprintf("%q", names), func(t *testing.T) {
			p := newPrograms(t)
			old := p.startFailing(outbox.Config{Group: orUnnamed(names[0])}, outbox.Undeliverable(errors.New("broken")))
			p.publishType("Good", 3)
			p.publishType("Bad", 1)
			p.rows(4, "next_retry_at = 'infinity' OR published_at IS NOT NULL")
			p.stop(old)

			cfg := outbox.Config{Group: orUnnamed(names[1])}
			subscribers := []string{"mail=Bad", "mail=Good", "added=Good"}
			renamed := p.start(cfg, subscribers...)
			renamed.logged("group_may_be_renamed")
			p.publishType("Good", 5)
			p.wait(t, "mail", 8)
			p.advised(status.ProblemDown, "Start its program again")
			if _, err := actions.RenameGroup(t.Context(), p.db.Pool, names[0], names[1]); !errors.Is(err, actions.ErrGroupInUse) {
				t.Fatalf("beside a worker: %v", err)
			}
			p.stop(renamed)
			p.publishType("Good", 2)
			_, err := actions.RenameGroup(t.Context(), p.db.Pool, names[0], names[1])
			p.must(err)

			w := p.start(cfg, subscribers...)
			p.wait(t, "mail", 10)
			p.rows(10, "published_at IS NOT NULL AND event_type = 'Good'")
			p.stop(w)
			p.rows(1, "published_at IS NULL AND event_type = 'Bad'")
			p.exactly("mail", 10)
			p.exactly("added", 7)
			p.rows(1, "id IN (SELECT outbox_id FROM events.outbox_owed WHERE subscriber = '"+groups.Stored(names[1], "mail")+"')")
		})
	}
}

func TestArchivePrunesTheHistory(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"shop", ""} {
		t.Run("group "+group, func(t *testing.T) {
			p := newPrograms(t)
			for i := range 4 {
				w := p.start(outbox.Config{Group: orUnnamed(group)}, "mail=Paid", fmt.Sprint("mail=Type", i))
				p.publishType("Paid", 1)
				p.gotInOrder(w, "mail", i+1)
			}
			p.db.Exec(t, "UPDATE events.outbox SET published_at = now() - interval '1 year' WHERE id <= 2")
			_, err := admin.Archive(t.Context(), p.db.Pool, admin.ArchiveOptions{})
			p.must(err)
			p.rows(2, "(SELECT count(*) FROM events.outbox_subscription) = 2")
			detail, err := inspect.Show(t.Context(), p.db.Pool, 3)
			p.must(err)
			if detail.Outcomes[0].Answer != delivery.Delivered {
				t.Errorf("%+v", detail.Outcomes)
			}
		})
	}
}

func TestAnswersAcrossMovesAndMerges(t *testing.T) {
	p := newPrograms(t)
	for range 2 {
		p.emit("Paid")
		p.runOnce("shop", "mail=Placed", "mail=Paid")
		p.emit("Paid")
		p.runOnce("shop", "mail=Placed", "ledger=Paid<mail")
	}
	p.answers("shop/mail", "D-D-")
	p.answers("shop/ledger", "-D-D")

	p.emit("Paid")
	p.runOnce("shop", "mail=Placed", "books=Paid<!ledger")
	p.must(actions.Rename(t.Context(), p.db.Pool, "shop/ledger", "shop/books"))
	for id, want := range map[int64]string{1: "shop/mail", 2: "shop/books", 3: "shop/mail", 4: "shop/books", 5: "shop/books"} {
		detail, err := inspect.Show(t.Context(), p.db.Pool, id)
		p.must(err)
		got := slices.DeleteFunc(detail.Outcomes, func(o delivery.Outcome) bool { return o.Answer == delivery.NotSubscribed })
		if len(got) != 1 || got[0].Subscriber != want || got[0].Answer != delivery.Delivered {
			t.Errorf("event %d: %+v, want only a delivery to %s", id, got, want)
		}
	}
}

// The worker is killed after one subscriber has marked an event. The next release lacks that
// subscriber, but must not take the event for one that nobody wants.
func TestHandledEventIsNotClaimedAgain(t *testing.T) {
	p := newPrograms(t)
	p.runOnce("", "mail=Placed", "ledger=Paid")
	p.emit("Paid", "Paid")
	p.db.Exec(t, "INSERT INTO events.outbox_mark VALUES ('ledger', 0, B'01'::bit(1024))")
	p.runOnce("", "mail=Placed")
	p.gotInOrder(p.start(outbox.Config{Group: unnamed}, "mail=Placed", "ledger=Paid"), "ledger", 1)
}

// A release joins two subscribers, and wrongly calls them unrelated. The first merge must remember
// which events the removed name has handled, although the remaining one had skipped them.
func TestTwoMergesIntoOneName(t *testing.T) {
	p := newPrograms(t)
	p.runOnce("shop", "books=Placed", "refunds=Paid")
	_, err := actions.Pause(t.Context(), p.db.Pool, "shop/refunds", actions.Order{})
	p.must(err)
	p.emit("Paid", "Paid")
	p.runOnce("shop", "books=Placed", "refunds=Paid")
	p.runOnce("shop", "ledger=Placed<!books", "ledger=Paid<!refunds")
	p.must(actions.Rename(t.Context(), p.db.Pool, "shop/books", "shop/ledger"))
	p.must(actions.Rename(t.Context(), p.db.Pool, "shop/refunds", "shop/ledger"))
	p.must(actions.Resume(t.Context(), p.db.Pool, "shop/ledger", actions.Order{}))
	p.emit("Paid")
	p.gotInOrder(p.start(outbox.Config{Group: "shop"}, "books=Placed", "refunds=Paid"), "refunds", 1)
}

// A release has renamed a subscriber and moved a type, but has called the subscribers unrelated.
func TestRepairOfARenameWithAMove(t *testing.T) {
	p := newPrograms(t)
	cfg := outbox.Config{Group: "shop"}
	p.stop(p.start(cfg, "ledger=Placed", "ledger=Paid"))
	w := p.start(cfg, "books=Placed<!ledger", "refunds=Paid<!ledger")
	p.publishType("Paid", 3)
	p.wait(t, "refunds", 3)
	p.stop(w)
	p.must(actions.Rename(t.Context(), p.db.Pool, "shop/ledger", "shop/books"))
	p.must(actions.Rename(t.Context(), p.db.Pool, "shop/refunds", "shop/books"))
	p.publishType("Paid", 2)
	p.gotInOrder(p.start(cfg, "books=Placed", "refunds=Paid<books"), "refunds", 5)
	p.publishType("Paid", 1)
	p.gotInOrder(p.start(cfg, "ledger=Placed", "ledger=Paid"), "ledger", 1)
}
