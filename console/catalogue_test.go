package console_test

import (
	"strings"
	"testing"
)

func TestCatalogueNamesUnseenTypes(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns) VALUES ('ledger', '{Payed,<b>}', '{Payed,<b>}');
		INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('Paid', '{order}', '{}', '{}', '{}')`)
	for _, path := range []string{"catalogue", "catalogue?subscriber=ledger"} {
		wantIn(t, s.shows(t, path, "&lt;b&gt;"), `class="lead unseen"`, "ledger", "Payed", "Paid")
	}
	wantAbsent(t, s.shows(t, "catalogue?subscriber=mail"), "Payed")
}

// addUnseenTypes subscribes to four types that have not occurred. One resembles a type that has.
func (s *site) addUnseenTypes(t *testing.T) {
	t.Helper()
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns) VALUES ('ledger', $1, $1)`,
		[]string{"Cancelled", "Disputed", "Payed", "Refunded"})
	s.db.Exec(t, `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('Paid', '{order}', '{}', '{}', '{}')`)
}

func TestCatalogueFoldsUnseenTypesExceptMisspeltOnes(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.addUnseenTypes(t)
	page := s.shows(t, "catalogue", "Payed", "Refunded")
	wantNumbers(t, page, "<summary", "3")
	visible, folded, _ := strings.Cut(page, "<details")
	wantAbsent(t, visible, "Refunded")
	wantAbsent(t, folded, "Payed")
}
