package roster

import (
	"fmt"
	"testing"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// A link to every peer would make reading a large group's roster cubic.
func TestLinksOfSchema26(t *testing.T) {
	rows := []eventsdb.RosterSubscribersRow{
		{Name: "taker", MovedTypes: []string{"Order*"}},
		{Name: "giver", MovedTypes: []string{"Order*"}},
		{Name: "bystander"},
		{Name: "other/giver", GroupName: "other", MovedTypes: []string{"Order*"}},
	}
	taker := record{name: "taker", types: []string{"*"}}
	taker.links = linksOfSchema26(taker, rows[0], rows)
	if got := fmt.Sprint(taker.links); got != "[{giver {[Order*] []} true}]" {
		t.Errorf("the links are %s, want only the move of Order* from the giver in the same group", got)
	}
	if again := linksOfSchema26(taker, rows[0], rows); len(again) > 0 {
		t.Errorf("a move that has its link gets %v, want no second one", again)
	}
}
