package main

import (
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// operatorStory runs the versions of one program to their end, and an operator's commands between
// them. All its events belong to one aggregate.
type operatorStory struct {
	t     *testing.T
	db    *pgtest.DB
	group workerGroup
}

// newStory begins a parallel test's story in [testGroup].
func newStory(t *testing.T) operatorStory {
	t.Parallel()
	return operatorStory{t, pgtest.Database(t), testGroup}
}

// inStories runs a story in a named group and in the unnamed group.
func inStories(t *testing.T, story func(s operatorStory)) {
	t.Parallel()
	inBothGroups(t, func(t *testing.T, g workerGroup) { story(operatorStory{t, pgtest.Database(t), g}) })
}

func (s operatorStory) publish(types ...string) {
	s.t.Helper()
	execSQL(s.t, s.db, "SELECT events.publish('order', 1, t, '{}') FROM unnest($1::text[]) t", types)
}

var printedEventID = regexp.MustCompile(`"outboxid": ?"?(\d+)`)

// deploy runs a version with subscriptions such as "mail=Paid,Wrong", and with further flags. It
// checks the ids of the events that the last subscriber gets.
func (s operatorStory) deploy(version, want string) {
	s.t.Helper()
	args := []string{"run", "--once", s.group.flag()}
	sink := "=stdout"
	for _, field := range slices.Backward(strings.Fields(version)) {
		name, _, _ := strings.Cut(field, "=")
		if strings.HasPrefix(field, "--") {
			args = append(args, field)
			continue
		}
		args = append(args, "--sink", name+sink, "--sink-types", field)
		sink = "=discard"
	}
	o := outboxOn(s.t, s.db, args...)
	var got []string
	for _, match := range printedEventID.FindAllStringSubmatch(o.stdout, -1) {
		got = append(got, match[1])
	}
	if o.code != cli.ExitOK || strings.Join(got, " ") != want {
		s.t.Fatalf("%s has delivered %v, want %q: %+v", version, got, want, o)
	}
	eventually(s.t, s.db, 0, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
		WHERE l.locktype = 'advisory' AND d.datname = current_database()`)
}

// do runs a command, in which "@" begins a subscriber's name, and checks parts of its output.
func (s operatorStory) do(line string, want ...string) string {
	s.t.Helper()
	prefix := strings.TrimSuffix(s.group.subscriber("x"), "x")
	o := outboxOn(s.t, s.db, strings.Fields(strings.ReplaceAll(line, "@", prefix))...)
	if o.code != cli.ExitOK {
		s.t.Fatalf("%s: got %+v, want the exit code 0", line, o)
	}
	wantText(s.t, o.stdout+o.stderr, want...)
	return o.stdout
}

// withdraw withdraws the type Wrong, and returns the flag --action.
func (s operatorStory) withdraw(flags string, want ...string) string {
	s.t.Helper()
	return printedActionFlag.FindString(s.do("events pass --state unpublished --type Wrong --yes "+flags, want...))
}

var printedActionFlag = regexp.MustCompile(`--action [0-9a-f-]{36}`)

// sendByFilters runs every command that sends events by a filter.
func (s operatorStory) sendByFilters(subscriber, skipped string) {
	s.t.Helper()
	s.do("dead retry --all --yes")
	s.do("events retry --type Wrong --yes")
	s.do("events resend --type Wrong --yes --subscriber @"+subscriber, skipped)
	s.do("subscriber replay @"+subscriber+" --since 1d --yes", skipped)
}

// answer checks what `events show` says about a subscriber.
func (s operatorStory) answer(id int, subscriber, want string) {
	s.t.Helper()
	type outcome struct {
		Subscriber, Answer string
		Withdrawal         *struct{}
	}
	var shown struct{ Outcomes []outcome }
	if err := json.Unmarshal([]byte(s.do("events show -o json "+strconv.Itoa(id))), &shown); err != nil {
		s.t.Fatal(err)
	}
	i := slices.IndexFunc(shown.Outcomes, func(o outcome) bool { return o.Subscriber == s.group.subscriber(subscriber) })
	got := shown.Outcomes[i].Answer
	if shown.Outcomes[i].Withdrawal != nil {
		got += ", withdrawn"
	}
	if got != want {
		s.t.Errorf("event %d is %q for %s, want %q", id, got, subscriber, want)
	}
}

func TestWithdrawalAcrossARollback(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid,Wrong", "")
	s.publish("Paid", "Wrong", "Paid", "Wrong")
	s.deploy("mail=Paid", "1 3")
	s.publish("Wrong")
	action := s.withdraw("", "made 3 dead letters")
	s.do("status", "3 withdrawn events")
	s.do("dead retry --all --dry-run", "would retry 0", "skipping 3 withdrawn events", "dead retry "+action)
	s.deploy("mail=Paid,Wrong", "")
	s.sendByFilters("mail", "skipping 3 withdrawn events")
	s.deploy("mail=Paid,Wrong", "1 3")
	s.answer(2, "mail", "outstanding, withdrawn")

	s.do("dead retry --yes "+action, "retrying 3 events")
	s.deploy("mail=Paid,Wrong", "2 4 5")
	s.answer(2, "mail", "delivered")
	s.do("subscriber replay @mail --since 1d --yes", "5 events")
}

func TestWithdrawalAfterItsDiscard(t *testing.T) {
	inStories(t, func(s operatorStory) {
		s.deploy("mail=Paid,Wrong", "")
		s.publish("Paid")
		s.deploy("mail=Paid,Wrong", "1")
		s.publish("Wrong", "Paid", "Wrong", "Paid")
		action := s.withdraw("--subscriber @mail", "made 2 dead letters")
		s.deploy("mail=Paid,Wrong", "3 5")
		s.do("subscriber replay @mail --since 1d --yes", "3 events")
		s.do("dead discard --yes "+action, "discarded 2")
		s.deploy("mail=Paid,Wrong", "1 3 5")

		s.deploy("post=Paid,Wrong --sink-former-name=post=mail", "")
		s.sendByFilters("post", "events resend "+action)
		s.deploy("post=Paid,Wrong", "1 3 5")
		s.answer(2, "post", "discarded, withdrawn")

		const moved = "post=Paid other=Wrong --sink-former-subscriber=other=post"
		s.deploy(moved, "")
		s.sendByFilters("other", "skipping 2 withdrawn events")
		s.deploy(moved, "")
		s.do("dead retry --yes "+action, "no events match", "events resend "+action)

		// The undo makes first deliveries, which the end of a replay leaves alone.
		s.do("events resend --yes "+action, "sending 2 events again")
		s.do("events pass --state replayed --yes", "no events match")
		s.deploy(moved, "2 4")
		s.answer(2, "other", "delivered")
		s.do("events resend --yes "+action, "no events match")
	})
}

func TestWithdrawalBeforeTheFirstSubscriber(t *testing.T) {
	inStories(t, func(s operatorStory) {
		s.publish("Wrong", "Paid")
		early := s.withdraw("", "made 1 dead letter")
		s.deploy("mail=Paid", "2")
		s.publish("Wrong")
		s.deploy("mail=Paid", "")
		unclaimed := s.withdraw("", "made 1 dead letter")
		s.withdraw("", "no events match")

		s.deploy("mail=Paid,Wrong", "")
		s.sendByFilters("mail", "skipping 2 withdrawn events")
		s.deploy("mail=Paid,Wrong", "2")
		s.do("dead retry --yes " + early)
		s.do("dead retry --yes " + unclaimed)
		s.deploy("mail=Paid,Wrong", "1 3")
		eventually(s.t, s.db, 0, "SELECT count(*) FROM events.outbox WHERE published_at IS NULL")
	})
}

// A new subscriber gets an event that was withdrawn from only one subscriber, if another has yet to
// read it.
func TestWithdrawalAndLaterSubscribers(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong ledger=Wrong", "")
	s.publish("Wrong")
	s.withdraw("")
	s.publish("Wrong")
	s.withdraw("--subscriber @mail")
	s.deploy("mail=Wrong ledger=Wrong late=Wrong", "2")
	s.answer(1, "late", "not_subscribed, withdrawn") // It skips what is dead for all others.
	s.answer(2, "late", "delivered")
}

func TestWithdrawalNamesWhatItLeaves(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong", "Wrong")
	execSQL(t, s.db, `SELECT events.schedule(t || ' 1', now() + interval '1 day', 'order', 1, t, '{}')
			FROM unnest('{Wrong,Paid}'::text[]) t`)
	execSQL(t, s.db, `INSERT INTO events.outbox_owed
		SELECT id, 'app/mail', aggregate_type, aggregate_id, false, 10, 'refused', 'infinity' FROM events.outbox WHERE id = 1`)
	const scheduled = "`outbox scheduled cancel 'Wrong 1'`"
	if said := s.do("events pass --type Wrong --yes", "pending will still be sent", scheduled); strings.Contains(said, "still") {
		t.Errorf("a pass without --state has its notes on standard output: %s", said)
	}
	s.withdraw("", "made 1 dead letter", "1 matching dead letter", scheduled)
	s.do("dead retry --all --dry-run", "would retry 1 dead letter", "skipping 1 withdrawn event")
	s.do("events pass --state dead --type Wrong --yes", "made 1 dead letter")
	s.do("dead retry --all --dry-run", "would retry 0", "skipping 2 withdrawn events")
	if listed := s.do("events list --state withdrawn"); strings.Count(listed, "withdrawn") != 2 {
		t.Errorf("want two withdrawn events:\n%s", listed)
	}
}

func TestEndingAReplayTakesNoFirstDelivery(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid,Odd", "")
	s.publish("Paid", "Odd", "Paid")
	s.deploy("mail=Paid", "1 3")
	s.do("pause @mail")
	s.do("subscriber replay @mail --since 1d --yes", "2 events")
	s.deploy("mail=Paid,Odd", "") // queues event 2
	s.do("subscriber replay @mail --since 1d --yes")
	s.publish("Paid")
	s.deploy("post=Paid,Odd --sink-former-name=post=mail", "")
	s.do("status", "post is replaying", "events pass --state replayed")
	s.do("events pass --state replayed --subscriber @post --yes", "took 2 events out of a replay")
	s.do("resume @post")
	s.deploy("post=Paid,Odd", "2 4")
	s.do("dead retry --all --yes", "no events match")
	s.answer(1, "post", "delivered")
	s.do("subscriber replay @post --since 1d --yes")
	s.deploy("post=Paid,Odd", "1 2 3 4")
}

func TestEndingAReplayAfterAMove(t *testing.T) {
	s := newStory(t)
	s.deploy("other=Rare mail=Paid,Odd", "")
	s.publish("Odd")
	s.deploy("other=Rare mail=Paid,Odd", "1")
	s.do("pause @mail")
	s.do("pause @other")
	s.do("subscriber replay @mail --since 1d --yes")
	s.publish("Odd")
	const moved = "mail=Paid other=Rare,Odd --sink-former-subscriber=other=mail"
	s.deploy(moved, "")
	s.do("events pass --state replayed --yes", "took 1 event out")
	s.do("resume @other")
	s.deploy(moved, "2")
	s.answer(1, "mail", "delivered")
	s.answer(1, "other", "not_subscribed")
}

// A replay's failures end with it. Those of first deliveries stay.
func TestEndingAReplayThatHasFailed(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid", "")
	s.publish("Paid", "Paid", "Paid")
	s.deploy("mail=Paid", "1 2 3")
	s.do("events resend 1 --yes")
	s.do("events pass 1 --yes")
	s.publish("Paid")
	s.do("subscriber replay @mail --since 1d --yes", "2 events")
	s.do("events pass 2 4 --yes")
	s.do("events pass --state replayed --yes", "took 3 events out")
	s.deploy("mail=Paid", "")
	s.do("dead retry --all --yes", "skipping 1 withdrawn event")
	s.do("dead retry 4 --yes")
	s.deploy("mail=Paid", "4")
}

func TestWithdrawalAndReplayFollowAGroupsName(t *testing.T) {
	inStories(t, func(s operatorStory) {
		s.deploy("mail=Paid,Wrong", "")
		s.publish("Paid")
		s.deploy("mail=Paid,Wrong", "1")
		s.publish("Wrong", "Paid")
		action := s.withdraw("")
		s.do("subscriber replay @mail --since 1d --yes", "1 event")
		outboxOn(s.t, s.db, "group", "rename", string(s.group), "shop").succeeds(s.t)
		s.group = "shop"
		s.do("events pass --state replayed --yes", "took 1 event out")
		s.do("dead retry --all --yes", "skipping 1 withdrawn event")
		s.deploy("mail=Paid,Wrong", "3")
		s.do("dead retry --yes "+action, "retrying 1 event")
		s.deploy("mail=Paid,Wrong", "2")
	})
}

func TestRetryForADroppedType(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid,Odd", "")
	s.publish("Odd")
	s.do("events pass 1 --yes")
	s.deploy("mail=Paid", "")
	s.do("dead retry 1 --yes", "the subscriber of 1 event is missing, or has dropped the type")
}

func TestWithdrawalWhoseEventsAreArchived(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	action := s.withdraw("")
	s.do("dead discard --yes " + action)
	s.deploy("mail=Wrong", "")
	s.do("archive --older-than 1ns", "deleted 1 event")
	s.do("events resend --yes "+action, "no events match", "putting-an-event-back")
}

func TestWithdrawalBesideAReplay(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Wrong", "")
	s.publish("Wrong")
	s.deploy("mail=Wrong", "1")
	s.do("subscriber replay @mail --since 1d --yes")
	s.publish("Wrong")
	s.withdraw("", "made 1 dead letter, and took 1 event out")
	s.deploy("mail=Wrong", "")
	s.answer(1, "mail", "delivered, withdrawn")
	s.answer(2, "mail", "outstanding, withdrawn")
}

func TestWaitForStoppedEvents(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid", "")
	s.publish("Paid")
	s.deploy("mail=Paid", "1")
	waited := make(chan outcome)
	go func() { waited <- outboxOn(t, s.db, "events", "resend", "1", "--yes", "--wait") }()
	eventually(t, s.db, 1, "SELECT count(*) FROM events.outbox_owed")
	s.do("events pass --state replayed --yes")
	o := <-waited
	if o.code != cli.ExitFailure || !strings.Contains(o.stdout, "0 of 1 delivered, 1 stopped by an operator") {
		t.Errorf("got %+v, want a failure that counts the stopped delivery", o)
	}
}

func TestWithdrawalOfDeliveredEvents(t *testing.T) {
	inStories(t, func(s operatorStory) {
		s.deploy("mail=Paid,Wrong", "")
		s.publish("Wrong", "Paid")
		s.deploy("mail=Paid,Wrong", "1 2")
		s.publish("Wrong")
		first := s.withdraw("", "made 1 dead letter", "Already delivered: 1 matching event", "mail got 1 event: 1")
		all := printedActionFlag.FindString(s.do("events pass --state all --type Wrong --yes", "kept 1 delivered event from replays"))
		s.do("events pass --state all --type Wrong --yes", "no events match")
		s.answer(1, "mail", "delivered, withdrawn")
		s.sendByFilters("mail", "skipping 2 withdrawn events")
		s.deploy("mail=Paid,Wrong", "2")
		s.deploy("mail=Paid,Wrong late=Paid,Wrong --since=1d", "2")

		s.do("events resend --yes "+all, "replays no longer skip 1 delivered event")
		s.deploy("late=Paid,Wrong mail=Paid,Wrong", "")
		s.do("dead retry --yes " + first)
		s.deploy("late=Paid,Wrong mail=Paid,Wrong", "3")
		s.do("subscriber replay @mail --since 1d --yes", "3 events")
	})
}

// Two withdrawals of a partly delivered event keep it from later subscribers until both are undone.
func TestUndoOfOneOfTwoWithdrawals(t *testing.T) {
	t.Parallel()
	for undone, command := range []string{"dead retry --yes ", "events resend --yes "} {
		t.Run(command, func(t *testing.T) {
			s := newStory(t)
			s.deploy("ledger=Wrong mail=Wrong", "")
			s.do("pause @mail")
			s.publish("Wrong")
			s.deploy("mail=Wrong ledger=Wrong", "1")
			actions := []string{s.withdraw("", "made 1 dead letter")}
			actions = append(actions, printedActionFlag.FindString(s.do("events pass --state all --type Wrong --yes")))
			s.do(command + actions[undone])
			s.deploy("mail=Wrong ledger=Wrong late=Wrong --since=1d", "")
		})
	}
}

// A resend by id undoes a discard. Only --subscriber repeats the event for another subscriber.
func TestResendOfADiscardedEvent(t *testing.T) {
	s := newStory(t)
	s.deploy("mail=Paid ledger=Paid", "")
	s.publish("Paid")
	s.do("events pass 1 --subscriber @mail --yes")
	s.deploy("mail=Paid ledger=Paid", "1")
	s.do("dead discard --all --yes", "no events match", "dead discard --action")
	s.do("dead discard 1 --yes")
	s.do("events resend 1 --yes", "sending 1 event")
	s.deploy("ledger=Paid mail=Paid", "1")
	s.do("events resend 1 --yes", "no subscriber lacks them")
	s.do("events resend 1 --subscriber @ledger --yes")
	s.deploy("mail=Paid ledger=Paid", "1")
}
