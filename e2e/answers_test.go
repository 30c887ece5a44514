package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
	"github.com/outbox/outbox/migrations"
)

// answerLetters abbreviates the answers for a row of events.
var answerLetters = map[delivery.Answer]string{
	delivery.Delivered: "D", delivery.NotSubscribed: "-", delivery.Outstanding: "o", delivery.Discarded: "x", delivery.Unknown: "?",
}

func (p *programs) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// emit publishes one event of each type.
func (p *programs) emit(types ...string) {
	p.t.Helper()
	for _, eventType := range types {
		p.publishType(eventType, 1)
	}
}

// runOnce drains the outbox with subscriptions such as "mail=Paid". The suffix "!" makes a
// subscription turn its events into dead letters. The suffix "~" makes it skip received events.
func (p *programs) runOnce(group string, subscriptions ...string) {
	p.t.Helper()
	w, err := outbox.NewWorker(configure(p.t, outbox.Config{DatabaseURL: p.db.URL, Group: orUnnamed(group)}))
	p.must(err)
	for _, s := range subscriptions {
		s, options := declared(s)
		options = append(options, outbox.WithReceived(!strings.HasSuffix(s, "~")))
		name, eventType, _ := strings.Cut(strings.TrimRight(s, "!~"), "=")
		handle := func(_ context.Context, e *outbox.Event) error {
			if strings.HasSuffix(s, "!") {
				return outbox.Undeliverable(errors.New("refused"))
			}
			p.take(name, e)
			return nil
		}
		w.Subscribe(eventType, name, outbox.HandlerFunc(handle), options...)
	}
	_, err = w.Drain(p.t.Context())
	p.must(err)
	p.awaitStopped()
}

// checkedOutcomes returns an event's outcomes, and fails if one contradicts what the handlers saw.
func (p *programs) checkedOutcomes(id int64) []delivery.Outcome {
	p.t.Helper()
	d, err := inspect.Show(p.t.Context(), p.db.Pool, id)
	if errors.Is(err, inspect.ErrNotFound) {
		return nil
	}
	p.must(err)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range d.Outcomes {
		local := o.Subscriber[strings.Index(o.Subscriber, "/")+1:]
		handled := slices.Contains(p.first[local][d.AggregateID], id)
		if o.Answer == delivery.Delivered && !handled || o.Answer == delivery.NotSubscribed && handled {
			p.t.Fatalf("event %d of type %s: false answer %+v", id, d.EventType, o)
		}
		if o.Answer == delivery.Unknown && o.Reason == "" {
			p.t.Fatalf("event %d: no reason in %+v", id, o)
		}
	}
	return d.Outcomes
}

// answers checks a subscriber's answers for the events 1, 2, …, in [answerLetters].
func (p *programs) answers(subscriber, want string) {
	p.t.Helper()
	var got, reasons string
	for i := range len(want) {
		for _, o := range p.checkedOutcomes(int64(i + 1)) {
			if o.Subscriber == subscriber {
				got += answerLetters[o.Answer]
				reasons += fmt.Sprintf("\n%d: %s", i+1, o.Reason)
			}
		}
	}
	if got != want {
		p.t.Fatalf("%s: answers %s, want %s%s", subscriber, got, want, reasons)
	}
}

func (p *programs) discard(parts ...states.Part) {
	p.t.Helper()
	_, err := actions.Discard(p.t.Context(), p.db.Pool, parts, admin.CopyTable(admin.Discarded), actions.Order{})
	p.must(err)
}

func (p *programs) redrive(parts ...states.Part) {
	p.t.Helper()
	_, err := actions.Retry(p.t.Context(), p.db.Pool, parts, actions.Order{})
	p.must(err)
}

func (p *programs) resend(subscriber string, ids ...int64) {
	p.t.Helper()
	_, err := actions.Resend(p.t.Context(), p.db.Pool, ids, subscriber, actions.Order{})
	p.must(err)
}

// replayFrom replays the events starting at id.
func (p *programs) replayFrom(subscriber string, id int64) {
	p.t.Helper()
	var since time.Time
	p.must(p.db.Pool.QueryRow(p.t.Context(), "SELECT COALESCE(min(occurred_at), now()) FROM events.outbox WHERE id >= $1", id).Scan(&since))
	_, err := actions.Replay(p.t.Context(), p.db.Pool, subscriber, actions.ReplayOptions{Since: since})
	p.must(err)
}

func TestAnswersAcrossDeploys(t *testing.T) {
	tier.In(t, tier.Slow, tier.Pooler)
	t.Parallel()
	for name, c := range map[string]struct {
		group  string
		others []string
	}{"unnamed": {"", []string{"other=Odd"}}, "named": {group: "shop"}} {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			mail := groups.Stored(c.group, "mail")
			run := func(subscriptions ...string) { p.runOnce(c.group, append(subscriptions, c.others...)...) }
			p.runOnce("relay", "relay=P*")
			p.emit("Placed", "Paid", "Unclaimed") // before the first start
			run("mail=Placed")
			p.answers(mail, "D--")

			p.emit("Paid")
			run("mail=P*", "mail=Unclaimed")
			p.answers(mail, "D-DD")

			p.emit("Paid")
			run("mail=P*!")
			p.emit("Paid") // a backlog of the type that is dropped
			run("mail=Placed")
			p.discard(states.Part{Event: 5, Subscriber: mail})
			p.answers(mail, "D-DDxo")
			run("mail=P*")
			p.emit("Paid")
			run("mail=Placed")
			p.answers(mail, "D-DDxDo")
			_, err := actions.ForgetAwaited(t.Context(), p.db.Pool, c.group, "", nil)
			p.must(err)

			run("mail=P*")
			p.answers(mail, "D-DDxD-")
			p.replayFrom(mail, 5)
			p.answers(mail, "D-DDxoo")
			run("mail=P*")
			p.answers(mail, "D-DDxDD")

			// No answer depends on the operators' log.
			p.db.Exec(t, "DELETE FROM events.outbox_action")
			p.answers(mail, "D-DDxDD")
			p.resend(mail, 2)
			run("mail=P*")
			p.answers(mail, "DDDDxDD")
			p.answers("relay/relay", "oo-oooo")
		})
	}
}

func TestAnswersAfterARollingDeploy(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]struct {
		group    string
		old, new []string
		gains    string // the subscriber that the new release subscribes to Paid
	}{
		"a type in a named group":           {"shop", []string{"mail=Placed"}, []string{"mail=Placed", "mail=Paid"}, "mail"},
		"a wider type":                      {"shop", []string{"mail=Placed"}, []string{"mail=P*"}, "mail"},
		"a subscriber in a named group":     {"shop", []string{"mail=Placed"}, []string{"mail=Placed", "ledger=Paid"}, "ledger"},
		"a type beside all types":           {"", []string{"all", "mail=Placed"}, []string{"all", "mail=Placed", "mail=Paid"}, "mail"},
		"a subscriber in the unnamed group": {"", []string{"all"}, []string{"all", "ledger=Paid"}, "ledger"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			p.start(outbox.Config{Group: "relay"}, "relay")
			cfg := outbox.Config{Group: orUnnamed(d.group)}
			old := p.start(cfg, d.old...)
			p.emit("Paid")
			p.allPublished()
			// published_at does not wait for a subscriber that skips the event.
			p.rows(1, "NOT EXISTS (SELECT FROM events.outbox_subscriber s WHERE NOT EXISTS (SELECT FROM events.outbox_bit(s.name, id)))")
			standby := p.start(cfg, d.new...)
			p.emit("Paid")
			p.allPublished()
			meanwhile, err := inspect.Show(t.Context(), p.db.Pool, 2)
			p.must(err)
			waits := func(o delivery.Outcome) bool {
				return o.Subscriber == groups.Stored(d.group, d.gains) && o.Answer == delivery.Outstanding
			}
			if !slices.ContainsFunc(meanwhile.Outcomes, waits) {
				t.Errorf("during the deploy, the outcomes are %+v", meanwhile.Outcomes)
			}
			p.stop(old)
			p.emit("Paid")
			p.gotInOrder(standby, d.gains, 2)
			p.answers(groups.Stored(d.group, d.gains), "-DD")
			p.rows(0, "EXISTS (SELECT FROM events.outbox_period WHERE awaited <> '{}')")
		})
	}
}

func TestAnswersForDeadLettersAcrossGroupRenames(t *testing.T) {
	p := newPrograms(t)
	// The relay lags behind, so all events stay unpublished.
	p.runOnce("relay", "relay=*")
	p.emit("Paid", "Paid", "Paid", "Paid")
	p.runOnce("", "mail=Paid!")
	p.discard(states.Part{Event: 1, Subscriber: "mail"})
	p.db.Exec(t, "DELETE FROM events.outbox WHERE id = 2") // It skips a dead letter.
	p.redrive(states.Part{Event: 3, Subscriber: "mail"})
	p.runOnce("", "mail=Paid")
	p.answers("mail", "xoDo")

	p.runOnce("", "mail=Paid", "late=Paid") // It begins with the events that the relay lacks.
	p.answers("late", "DDDD")
	p.discard(p.deadLetters(2)...)
	_, err := actions.RenameGroup(t.Context(), p.db.Pool, "", "shop")
	p.must(err)
	p.emit("Paid")
	p.runOnce("shop", "mail=Paid", "late=Paid")
	p.answers("shop/mail", "xxDxD")

	_, err = actions.RenameGroup(t.Context(), p.db.Pool, "shop", "")
	p.must(err)
	p.must(actions.Rename(t.Context(), p.db.Pool, "mail", "renamed/mail"))
	p.answers("renamed/mail", "xxDxD")
	p.answers("late", "DDDDD")
}

func TestAnswersForMissingAndForgottenSubscribers(t *testing.T) {
	p := newPrograms(t)
	p.emit("Paid")
	p.runOnce("", "all=*", "mail=Paid")
	p.emit("Paid", "Odd")
	p.runOnce("", "all=*")
	p.answers("mail", "Do-")
	p.runOnce("", "all=*", "mail=Paid")
	p.answers("mail", "DD-")

	p.must(actions.Forget(t.Context(), p.db.Pool, "mail"))
	p.emit("Paid")
	p.runOnce("", "all=*")
	_, err := actions.RenameGroup(t.Context(), p.db.Pool, "", "shop")
	p.must(err)
	p.emit("Paid")
	p.runOnce("shop", "all=*", "mail=Paid")
	p.answers("shop/mail", "??--D")
}

// When an earlier release named a group, it marked the dead letters in events.outbox as withheld
// from a missing subscriber, which had never read them.
func TestAnswersForADeadLetterThatWasPassed(t *testing.T) {
	p := newPrograms(t)
	p.runOnce("shop", "mail=Odd")
	p.emit("Odd", "Odd")
	p.db.Exec(t, "UPDATE events.outbox_subscriber SET withheld = '{[1,1]}'")
	p.db.Exec(t, "INSERT INTO events.outbox_mark VALUES ('shop/mail', 0, set_bit(0::bit(1024), 1, 1))")
	p.runOnce("shop", "mail=Odd")
	p.answers("shop/mail", "?D")
}

func TestAnswersForAnAdoptedTable(t *testing.T) {
	p := adopted(t)
	p.runOnce("shop", "mail=Paid")
	p.answers(groups.OwnPoller, "?oo")
	p.retirePoller()
	p.answers("shop/mail", "?o-")
	p.redrive(states.Part{Event: 2, Subscriber: groups.OwnPoller})
	p.runOnce("shop", "mail=Paid")
	p.answers("shop/mail", "?D-")
}

func TestAnswersForReceivedEvents(t *testing.T) {
	p := newPrograms(t)
	receive := func() {
		p.db.Exec(t, `INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload)
			VALUES ('order', gen_random_uuid(), 'Paid', '{"version": 1, "data": {}, "metadata": {"source": "/crm"}}')`)
	}
	p.emit("Paid")
	receive()
	p.runOnce("", "mail=Paid", "relay=*~")
	p.resend("relay", 2)
	p.runOnce("", "mail=Paid", "relay=*~")
	p.answers("relay", "D-")
	receive()
	p.runOnce("", "mail=Paid", "relay=*")
	p.answers("mail", "DDD")
	p.answers("relay", "D?D") // The time of the resend's success is not stored.

	// An earlier release registers other types, and delivers as a row reader.
	p.db.Exec(t, "UPDATE events.outbox_subscriber SET types = '{P*}', patterns = '{P%}', since = 'infinity' WHERE name = 'relay'")
	p.db.Exec(t, "DELETE FROM events.outbox_subscriber WHERE name = 'mail'")
	receive()
	p.emit("Odd")
	p.db.Exec(t, "UPDATE events.outbox SET published_at = now() WHERE published_at IS NULL")
	p.answers("relay", "D?D?o")
}

func TestAnswersAfterTheHistoryIsLost(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*programs){
		"an upgrade": func(p *programs) {
			for range migrations.Latest - 24 {
				_, err := migrations.Down(p.t.Context(), p.db.Pool.Config().ConnConfig)
				p.must(err)
			}
		},
		"a dropped table": func(p *programs) { p.db.Exec(p.t, "DROP TABLE events.outbox_subscription") },
		"a dropped trigger": func(p *programs) {
			p.db.Exec(p.t, "DROP TRIGGER outbox_track_subscriptions ON events.outbox_subscriber")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrograms(t)
			p.emit("Paid", "Odd")
			p.runOnce("shop", "mail=Paid")
			p.emit("Paid", "Odd")
			lose(p)
			p.must(migrations.Apply(t.Context(), p.db.URL))
			p.runOnce("shop", "mail=Paid")
			p.answers("shop/mail", "??D-")
		})
	}
}

func TestAnswersWhenIDsComeAgain(t *testing.T) {
	t.Parallel()
	for empty, want := range map[string]string{
		"TRUNCATE events.outbox RESTART IDENTITY CASCADE":                            "-D",
		"DELETE FROM events.outbox; SELECT setval('events.outbox_id_seq', 1, false)": "??",
	} {
		t.Run(want, func(t *testing.T) {
			p := newPrograms(t)
			p.emit("Paid", "Odd")
			p.runOnce("shop", "all=*", "mail=Paid!")
			p.discard(p.deadLetters(1)...)
			p.runOnce("shop", "all=*", "mail=Odd")
			p.db.Exec(t, empty)
			p.emit("Paid", "Odd")
			p.runOnce("shop", "all=*", "mail=Odd")
			p.answers("shop/mail", want)
		})
	}
}

// The history lists at most 10,000 ranges of a backlog.
func TestAnswersBeyondTheRecordedBacklog(t *testing.T) {
	p := newPrograms(t)
	p.runOnce("shop", "mail=Placed")
	p.db.Exec(t, `INSERT INTO events.outbox_mark SELECT 'shop/mail', block, repeat('01', 512)::bit(1024) FROM generate_series(-21, -1) block`)
	p.emit("Placed", "Paid")
	p.db.Exec(t, "UPDATE events.outbox_subscriber SET types = '{P*}', patterns = '{P%}', received = '{\"P*\": true}'")
	p.emit("Paid")
	p.runOnce("shop", "mail=P*")
	p.answers("shop/mail", "D?D")
}

// awaitStopped waits until the server has ended the sessions of stopped workers.
func (p *programs) awaitStopped() {
	p.t.Helper()
	pgtest.Eventually(p.t, func() error {
		var locks int
		err := p.db.Pool.QueryRow(p.t.Context(), `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE l.locktype = 'advisory' AND d.datname = current_database()`).Scan(&locks)
		if err == nil && locks > 0 {
			err = fmt.Errorf("%d advisory locks are held", locks)
		}
		return err
	})
}
