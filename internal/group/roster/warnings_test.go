package roster

import (
	"testing"

	"github.com/rs/zerolog"
)

func TestQuestionsAboutAPlan(t *testing.T) {
	tests := []struct {
		name, releases string
		want           []string
	}{
		{"a declared move raises none", "a=P; b=P<a", nil},
		{"an unrelated subscriber raises none", "a=P,R; a=P b=R<!a", nil},
		{"a second subscriber of a type is no rename", "a=P; a=P b=P", nil},
		{"a subscriber with other types is no rename", "a=P; b=R", nil},
		{"a new name for the same type may be a rename", "a=P; b=P", []string{
			"subscriber_may_be_renamed subscriber:shop/b from:shop/a",
		}},
		{"an assumed move gives the declaration for the moved type", "a=P,R; a=P b=R,S", []string{
			"move_undeclared subscriber:shop/b from:shop/a event_type:R " +
				"option:outbox.WithFormerSubscriber(a) flag:--sink-former-subscriber 'b=a:R'",
		}},
		{"a wildcard may be meant as a move", "a=P,R; a=P b=R*", []string{"type_may_have_moved event_type:R* 'b=a:R*'"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			var got logs
			r := Registrar{Program: Program{Group: named}, Log: zerolog.New(&got)}
			for range 2 { // A standby plans again and again, but asks only once.
				r.askAboutPlan(planOf(t, named, test.releases))
			}
			got.want(t, test.want...)
		})
	}
}
