package console_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/states"
)

const filterForm = `<form class="filters"`

func TestTabsKeepTheFilter(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	const filter = "aggregate=order&error-contains=no&newer-than=24h&order=oldest&"
	tabs := element(t, s.shows(t, "events?"+filter+"state=dead&subscriber=mail&type=Paid"), `class="tabs"`)
	for state, want := range map[string]string{
		"state=retrying":  "state=retrying&subscriber=mail&type=Paid",
		"state=published": "state=published&type=Paid",
	} {
		if got := linkTo(t, tabs, state); got != "events?"+filter+want {
			t.Errorf("the tab leads to %s, want %s", got, filter+want)
		}
	}
	wantAbsent(t, tabs, `class="muted"`) // The counts are those of the whole outbox.
}

func TestFilterFormHasTheWholeFilter(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 27 {
		s.add(t, "Paid", dead+", occurred_at = now() - interval '10 min'")
	}
	first := s.shows(t, "events?state=dead&order=oldest&newer-than=1h&older-than=1m")
	for _, page := range []string{first, s.shows(t, linkTo(t, first, nextPage))} {
		wantIn(t, page, filterForm, `name="order" value="oldest"`, `<option value="1h" selected>`, `name="older-than" value="1m"`)
		wantAbsent(t, page, "0m0s")
	}
}

func TestEmptiedPageLeadsToTheOthers(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	for range 27 {
		s.add(t, "Paid", dead)
	}
	second := linkTo(t, s.shows(t, "events?state=dead"), nextPage)
	s.submit(t, hidden(s.tick(t, second, "retry", "1", "2")))
	first := linkTo(t, element(t, s.shows(t, second), emptyState), "events?")
	if ids := listedIDs(s.shows(t, first)); len(ids) != 25 {
		t.Errorf("%s lists %v", first, ids)
	}
}

func TestDeadLettersLeaveOutTheWithdrawn(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addTwoErrors(t)
	s.withdrawFrom(t, "ledger", 1)
	s.withdrawFrom(t, "mail", 3)

	for _, path := range []string{"events?state=dead", "events?state=dead&" + kimSearch} {
		list := s.shows(t, path)
		if got := listedIDs(list); !slices.Equal(got, []string{"2", "1"}) {
			t.Errorf("%s lists %v", path, got)
		}
		wantNumbers(t, list, listHead, "2")
		wantIn(t, s.tick(t, path, "retry", "1", "2"), recipients, "<dt>ledger</dt><dd>1 ", "<dt>mail</dt><dd>2 ")
	}
	for _, path := range []string{"", "events", "events?state=dead"} {
		wantNumbers(t, element(t, s.shows(t, path), `<main`), `<a href="events?state=dead"`, "3")
	}
	mail := s.shows(t, "subscriber?name=mail")
	wantNumbers(t, mail, `<a href="events?state=dead&amp;subscriber=mail"`, "2")
	wantNumbers(t, element(t, mail, `data-kind="withdrawn"`), "<h2", "1")

	question := s.shows(t, linkTo(t, s.shows(t, "events?state=dead"), "do=discard"))
	wantNumbers(t, question, effects, "2") // the skipped events
	form := hidden(question)
	form.Set("typed", "2")
	result := s.submit(t, form, emptyState)
	wantNumbers(t, result, notice, "3")
	wantAbsent(t, result, "confirm?")
	s.wantRow(t, stillDead, "ledger1 mail3")
}

func TestDeadLettersArePagedPastTheWithdrawn(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addDelivered(t, "Paid", 120)
	s.db.Exec(t, "INSERT INTO events.outbox_subscriber (name) VALUES ('mail');"+fmt.Sprintf(owe, "'infinity'"))
	var withdrawn []states.Part
	var want []string
	for id := range int64(120) {
		if id < 80 && id%8 == 0 || id >= 80 && id < 100 {
			want = append(want, fmt.Sprint(id+1))
		} else {
			withdrawn = append(withdrawn, states.Part{Event: id + 1, Subscriber: "mail"})
		}
	}
	if _, err := actions.Withdraw(t.Context(), s.db.Pool, withdrawn, actions.WithdrawOptions{}); err != nil {
		t.Fatal(err)
	}

	for _, order := range []string{"oldest", "newest"} {
		first := s.shows(t, "events?state=dead&order="+order)
		wantNumbers(t, first, listHead, "30")
		second := s.shows(t, linkTo(t, first, nextPage))
		wantAbsent(t, second, nextPage)
		back := s.shows(t, linkTo(t, second, `rel="prev"`))
		got := slices.Concat(listedIDs(first), listedIDs(second), listedIDs(back))
		if !slices.Equal(got, slices.Concat(want, want[:25])) {
			t.Errorf("%s first: both pages, and the first again, list %v", order, got)
		}
		slices.Reverse(want)
	}
}
