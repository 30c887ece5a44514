package events

import (
	"slices"
	"strconv"
	"testing"

	"github.com/outbox/outbox/admin"
)

func TestOutcomesFoldByAnswerAndReason(t *testing.T) {
	t.Parallel()
	var (
		delivered = admin.Outcome{Answer: admin.AnswerDelivered}
		unwanted  = admin.Outcome{Answer: admin.AnswerNotSubscribed}
		tooLate   = admin.Outcome{Answer: admin.AnswerNotSubscribed, Reason: "added later"}
		unknown   = admin.Outcome{Answer: admin.AnswerUnknown}
		dead      = admin.Outcome{Answer: admin.AnswerOutstanding, Outstanding: &admin.Lack{State: admin.Dead}}
	)
	const hint = "; -o json lists them"
	for name, tt := range map[string]struct {
		outcomes []admin.Outcome
		want     []string // the positions of the listed outcomes, and then the folded lines
	}{
		"a failure comes first":  {[]admin.Outcome{delivered, dead}, []string{"1", "0"}},
		"deliveries never fold":  {[]admin.Outcome{delivered, delivered, delivered}, []string{"0", "1", "2"}},
		"two are too few":        {[]admin.Outcome{unwanted, unwanted}, []string{"0", "1"}},
		"another reason is kept": {[]admin.Outcome{unwanted, tooLate, unwanted, unwanted}, []string{"1", "3 not subscribed" + hint}},
		"unknown answers fold":   {[]admin.Outcome{unknown, unknown, unknown}, []string{"3 unknown" + hint}},
	} {
		for i := range tt.outcomes {
			tt.outcomes[i].Subscriber = strconv.Itoa(i)
		}
		listed, folded := eventDetail{Detail: &admin.Detail{Outcomes: tt.outcomes}}.foldOutcomes()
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
