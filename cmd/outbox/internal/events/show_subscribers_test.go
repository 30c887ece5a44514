package events

import (
	"slices"
	"strconv"
	"testing"

	"github.com/outbox/outbox/internal/operate/delivery"
	"github.com/outbox/outbox/internal/operate/inspect"
	"github.com/outbox/outbox/internal/operate/states"
)

func TestOutcomesFoldByAnswerAndReason(t *testing.T) {
	t.Parallel()
	var (
		delivered = delivery.Outcome{Answer: delivery.Delivered}
		unwanted  = delivery.Outcome{Answer: delivery.NotSubscribed}
		tooLate   = delivery.Outcome{Answer: delivery.NotSubscribed, Reason: "added later"}
		unknown   = delivery.Outcome{Answer: delivery.Unknown}
		dead      = delivery.Outcome{Answer: delivery.Outstanding, Outstanding: &states.Delivery{State: states.Dead}}
	)
	const hint = "; -o json lists them"
	for name, tt := range map[string]struct {
		outcomes []delivery.Outcome
		want     []string // the positions of the listed outcomes, and then the folded lines
	}{
		"a failure comes first":  {[]delivery.Outcome{delivered, dead}, []string{"1", "0"}},
		"deliveries never fold":  {[]delivery.Outcome{delivered, delivered, delivered}, []string{"0", "1", "2"}},
		"two are too few":        {[]delivery.Outcome{unwanted, unwanted}, []string{"0", "1"}},
		"another reason is kept": {[]delivery.Outcome{unwanted, tooLate, unwanted, unwanted}, []string{"1", "3 not subscribed" + hint}},
		"unknown answers fold":   {[]delivery.Outcome{unknown, unknown, unknown}, []string{"3 unknown" + hint}},
	} {
		for i := range tt.outcomes {
			tt.outcomes[i].Subscriber = strconv.Itoa(i)
		}
		listed, folded := eventDetail{Detail: &inspect.Detail{Outcomes: tt.outcomes}}.foldOutcomes()
		var got []string
		for _, o := range listed {
			got = append(got, o.Subscriber)
		}
		for _, f := range folded {
			got = append(got, f.Text)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got the lines %q, want %q", name, got, tt.want)
		}
	}
}
