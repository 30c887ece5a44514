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
		s.shows(t, path, "ledger subscribes to &#34;Payed&#34;", "Did you mean &#34;Paid&#34;?", "&lt;b&gt;")
	}
	wantAbsent(t, s.shows(t, "catalogue?subscriber=mail"), "Payed")
}

func TestCatalogueFoldsUnseenTypesExceptMisspeltOnes(t *testing.T) {
	t.Parallel()
	s := open(t, nil)
	s.db.Exec(t, `INSERT INTO events.outbox_subscriber (name, types, patterns) VALUES ('ledger', $1, $1)`,
		[]string{"Cancelled", "Disputed", "Payed", "Refunded"})
	s.db.Exec(t, `INSERT INTO events.outbox_type (event_type, aggregate_types, publishers, versions, subscribers)
		VALUES ('Paid', '{order}', '{}', '{}', '{}')`)
	page := s.shows(t, "catalogue", "3 more subscriptions", "Payed", "Refunded")
	visible, folded, _ := strings.Cut(page, "<details")
	wantAbsent(t, visible, "Refunded")
	wantAbsent(t, folded, "Payed")
}
