package roster

import (
	"testing"

	"github.com/outbox/outbox/internal/group/periods"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/groups"
)

func TestConflicts(t *testing.T) {
	other := func(group, name string, types ...string) state {
		return state{others: []record{{name: name, group: group, status: active, types: types}}}
	}
	hookOfCRM := state{hooked: []string{"crm"}}
	tests := []struct {
		name, group, release string
		hooked               bool
		roster               state
		want                 string
	}{
		{"a named group needs a subscriber", named, "", false, state{}, "has no subscriber"},
		{"a group keeps its own hook", "crm", "a=P", true, hookOfCRM, ""},
		{"a group without a hook runs beside one with a hook", named, "a=P", false, hookOfCRM, ""},
		{"so does the unnamed group", unnamed, "a=P", false, hookOfCRM, ""},
		{"only one group has a hook", named, "a=P", true, hookOfCRM, "only one group can"},
		{"the unnamed group cannot have a second hook", unnamed, "a=P", true, hookOfCRM, "only one group can"},
		{"a hook can join the unnamed group", named, "a=P", true, other(unnamed, "b", "P"), ""},
		{"but not while old workers set published_at", named, "a=P", true, state{others: []record{{name: "b", rowReader: true}}}, "upgrade them first"},
		{"a hook can join a named group", named, "a=P", true, other("crm", "crm/b", "P"), ""},
		{"a hook can join the service's own poller", named, "a=P", true, other(unnamed, groups.OwnPoller), ""},
		{"a stored name belongs to one group", unnamed, "crm/a=P", false, other("crm", "crm/a", "P"), "choose another name"},
		{"an unrelated subscriber may keep the type", named, "a=P b=P<!a", false, state{}, ""},
		{"a taker may be the renamed giver", named, "b<a=P<a", false, state{}, ""},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p := programOf(test.group, test.release)
			p.Hooked = test.hooked
			expect.Error(t, p.conflict(test.roster), test.want)
		})
	}
}

func TestBrokenStateIsRefused(t *testing.T) {
	paid := []string{"Paid"}
	linkTo := func(peer string) []link { return []link{{peer, periods.NewSet(paid, nil), true}} }
	tests := []struct {
		name   string
		broken record
		want   string
	}{
		{"workers deliver a type that the subscriber lacks", record{status: active, activeTypes: paid}, "would get types"},
		{"workers deliver to a missing subscriber", record{status: missing, types: paid, activeTypes: paid}, "would get types"},
		{"a link's holder lacks the type", record{status: active, links: linkTo("mail")}, "has ended"},
		{"a link's peer gets the type", record{status: active, types: paid, links: linkTo("ledger")}, "has ended"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s, _ := planOf(t, unnamed, "ledger=Paid")
			test.broken.name = "books"
			s.records["books"] = test.broken
			_, _, err := programOf(unnamed, "ledger=Paid").plan(s)
			expect.Error(t, err, test.want)
		})
	}
}

func TestWorkThatLosesATypeIsRefused(t *testing.T) {
	paid := periods.NewSet([]string{"Paid"}, nil)
	otherMoves := []crossing{{"mail", "post", paid, declared}, {"ledger", "post", periods.NewSet([]string{"Login"}, nil), declared}}
	for name, before := range map[string]record{"subscribed": {types: paid.Include}, "waiting": {waiting: paid}} {
		t.Run(name, func(t *testing.T) {
			w := work{changes: changes{{before, record{name: "ledger"}}}, crossings: otherMoves}
			expect.Error(t, w.check(), `"ledger" would lose the events of "Paid"`)
		})
	}
}
