package states

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestLoneRowReader(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		rule       string
		given      outbox
		lone, only string
	}{
		{"an empty outbox has no subscriber", "", "", ""},
		{"there is one row reader", "mail", "mail", "mail"},
		{"an ordinary subscriber is no row reader", "mail since=-1h", "", "mail"},
		{"neither of two subscribers is alone", "crm; mail", "", ""},
		{"an unregistered name does not count", "mail; 1 old:dead", "mail", "mail"},
		{"a missing subscriber shares the outbox, but not the event's row", "crm missing; mail", "mail", ""},
		{"a named group shares the outbox, but not the event's row", "mail; shop/crm", "mail", ""},
	} {
		r := tc.given.roster()
		if got := r.LoneRowReader(); got != tc.lone {
			t.Errorf("LoneRowReader() = %q, want %q: %s", got, tc.lone, tc.rule)
		}
		for _, name := range []string{"", "crm", "mail"} {
			want := tc.only != "" && name == tc.only
			if got := r.IsOnlySubscriber(name); got != want {
				t.Errorf("IsOnlySubscriber(%q) = %t, want %t: %s", name, got, want, tc.rule)
			}
		}
	}
}

func TestReadRoster(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	for _, tc := range []struct {
		rule       string
		given      outbox
		missing    string
		unmarkedBy string // of an event that has just been published
	}{
		{"a group that is down misses nobody", "ads/mail served; shop/mail", "", "ads/mail shop/mail"},
		{"a subscriber stays missing while its group is down", "old missing since=-1h", "old", "old"},
		{"a running group misses those that it does not serve", "ads; crm served; mail", "ads mail", ""},
		{"an unregistered name is not missing", "mail served; 1 old:dead", "", ""},
		{"a served subscriber keeps its backfill", "mail served since=-1h", "", "mail"},
		{"a served subscriber is not missing", "shop/mail served missing", "", "shop/mail"},
	} {
		t.Run(tc.rule, func(t *testing.T) {
			r := (tc.given + "; 2 published").load(t, db.Pool)
			var missing, unmarkedBy []string
			for _, m := range r.MembersWhere(func(m *Member) bool { return m.Missing }) {
				missing = append(missing, m.Name)
			}
			if got := strings.Join(missing, " "); got != tc.missing {
				t.Errorf("missing subscribers = %q, want %q", got, tc.missing)
			}
			noError(t, "read the state", r.ForEachState(t.Context(), []int64{2}, false, func(s *Derived) { unmarkedBy = s.UnmarkedBy }))
			if got := strings.Join(unmarkedBy, " "); got != tc.unmarkedBy {
				t.Errorf("UnmarkedBy = %q, want %q", got, tc.unmarkedBy)
			}
		})
	}
}
