package console_test

import (
	"net/http"
	"regexp"
	"testing"

	"github.com/google/uuid"

	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/internal/operate/inspect"
)

// addMistake adds three events of the type Wrong and a good one, which wait for two subscribers.
// The third is retrying for mail.
func (s *site) addMistake(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, group_name, since, types, patterns)
		SELECT 'shop/' || name, 'shop', '-infinity', '{*}', '{%}' FROM unnest('{crm,mail}'::text[]) name;
		SELECT events.publish('order', i, CASE WHEN i < 4 THEN 'Wrong' ELSE 'Paid' END) FROM generate_series(1, 4) i;
		INSERT INTO events.outbox_owed
		SELECT id, 'shop/mail', aggregate_type, aggregate_id, false, 1, 'no', now() + '1h' FROM events.outbox WHERE id = 3`)
}

var undoPattern = regexp.MustCompile(`outbox dead retry --action ([0-9a-f-]{36})`)

func TestWithdraw(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ list, events, want string }{
		{"state=all&type=Wrong", "3", "shop/crm1 shop/crm2 shop/crm3 shop/mail1 shop/mail2 shop/mail3"},
		{"state=unpublished&type=Wrong&subscriber=shop/crm", "3", "shop/crm1 shop/crm2 shop/crm3"},
		{"state=pending&type=Wrong", "2", "shop/crm1 shop/crm2 shop/mail1 shop/mail2"}, // 3 is listed as retrying.
		{"state=retrying", "1", "shop/mail3"},
	} {
		t.Run(c.list, func(t *testing.T) {
			t.Parallel()
			s := open(t, nil)
			s.addMistake(t)
			question := s.shows(t, linkTo(t, s.shows(t, "events?"+c.list), "do=withdraw"), recipients)
			wantNumbers(t, question, submitButton, c.events)
			s.db.Exec(t, "SELECT events.publish('order', 5, 'Wrong')")

			form := hidden(question)
			if c.events != "1" {
				s.refuses(t, form, http.StatusBadRequest)
			}
			form.Set("typed", c.events)
			undo := undoPattern.FindStringSubmatch(s.submit(t, form))
			if undo == nil {
				t.Fatal("the result has no command that gets the events back")
			}
			s.wantRow(t, stillDead, c.want)
			s.shows(t, "events?state=dead", emptyState)
			s.shows(t, wayBack(t, s.refusesRepeat(t, form)), undo[0])

			parts, err := inspect.FindStopped(t.Context(), s.db.Pool, uuid.MustParse(undo[1]), inspect.Filter{})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := actions.Retry(t.Context(), s.db.Pool, parts.Parts(), actions.Order{}); err != nil {
				t.Fatal(err)
			}
			s.wantRow(t, stillDead, "")
		})
	}
}

func TestWithdrawalSaysWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addMistake(t)
	question := s.shows(t, "confirm?do=withdraw&state=pending&type=Wrong", "outbox events pass --state pending --type Wrong")
	wantNumbers(t, question, warning, "1")
}

func TestWithdrawalIsRefused(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addMistake(t)
	for _, list := range []string{"state=all", "state=pending&correlation-id=x", "state=pending&type=Wrong&type=Paid"} {
		wantAbsent(t, s.shows(t, "events?"+list), "do=withdraw")
	}
	for _, query := range []string{"state=published", "state=pending&correlation-id=x", "state=pending&id=1", "state=retrying&error-class=0"} {
		if code, _ := s.request(t, "GET", "confirm?do=withdraw&"+query, nil); code != http.StatusBadRequest {
			t.Errorf("%s: status %d", query, code)
		}
	}

	stale := hidden(s.shows(t, "confirm?do=withdraw&state=retrying"))
	s.withdrawFrom(t, "shop/mail", 3)
	s.refuses(t, stale, http.StatusConflict)
}

func TestWithdrawalEndsAReplay(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addReplay(t)
	form := hidden(s.shows(t, linkTo(t, s.shows(t, "events?state=replayed&subscriber=mail"), "do=withdraw")))
	form.Set("typed", "2")
	result := s.submit(t, form)
	wantNumbers(t, result, lead, "2")
	wantAbsent(t, result, "outbox dead retry")
	s.wantRow(t, owedStates, "")
}
