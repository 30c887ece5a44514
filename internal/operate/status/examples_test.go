package status

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/states"
)

// examples specify the diagnosis. The key of each is its rule, as a sentence.
type examples map[string]struct {
	given given
	kinds string // the kinds of all problems in their order, separated by spaces
	says  says
}

const noProblem = ""

// given lists how an outbox differs from [healthyOutbox]. facts_test.go has the common facts.
type given []fact

// says lists parts of the report, as [render] writes it. In a part, "…" matches any text within a
// line. A part that begins with "!" must be absent.
type says []string

func (all examples) check(t *testing.T) {
	t.Helper()
	for rule, e := range all {
		t.Run(rule, func(t *testing.T) {
			report := e.given.diagnose()
			var kinds []string
			for _, p := range report.Problems {
				kinds = append(kinds, string(p.Kind))
				if len(p.Remedies) > 0 && losesEvents.MatchString(p.Remedies[0].Command) {
					t.Errorf("the first remedy is %q, want one that loses no event", p.Remedies[0].Command)
				}
			}
			if got := strings.Join(kinds, " "); got != e.kinds {
				t.Errorf("problems = %q, want %q", got, e.kinds)
			}
			text := render(report)
			e.says.check(t, text)
			if t.Failed() {
				t.Logf("the report is:\n%s", text)
			}
		})
	}
}

var losesEvents = regexp.MustCompile(`forget|reset-copy`)

func (parts says) check(t *testing.T, report string) {
	t.Helper()
	for _, part := range parts {
		part, unwanted := strings.CutPrefix(part, "!")
		found := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(part), "…", ".*")).MatchString(report)
		switch {
		case found && unwanted:
			t.Errorf("the report says %q, want that left out", part)
		case !found && !unwanted:
			t.Errorf("the report lacks %q", part)
		}
	}
}

// render writes a report like this. Fields that are not set are left out.
//
//	warn: Delivering, with 1 problem
//	Nothing is lost.
//	shop/mail is starting: Its worker has searched …
//	[group shop][subscriber shop/mail][holds 3 events][filter unpublished subscriber=shop/mail]
//	1. To follow it: `outbox status --watch`
func render(r *Overview) string {
	text := fmt.Sprintf("%s: %s\n%s\n", r.Verdict, r.Headline, r.Summary)
	for _, p := range r.Problems {
		text += p.Title + ": " + p.Text + "\n" + renderFields(p) + "\n"
		for i, remedy := range p.Remedies {
			text += fmt.Sprintf("%d. %s: `%s`\n", i+1, remedy.When, remedy.Command)
		}
	}
	return text
}

func renderFields(p Problem) string {
	text := ifSet("[group %s]", p.Group) + ifSet("[subscriber %s]", p.Subscriber) +
		ifSet("[events %d]", p.Events) + ifSet("[id %d]", p.Event)
	if p.HoldsWhat != "" {
		text += fmt.Sprintf("[holds %s %s]", states.Number{N: p.Holds, AtLeast: p.HoldsAtLeast}, p.HoldsWhat)
	}
	filter := string(p.Filter.State) + ifSet(" subscriber=%s", p.Filter.Subscriber) +
		ifSet(" type=%s", p.Filter.EventType) + ifSet(" error=%s", p.Filter.ErrorContains)
	text += ifSet("[filter %s]", filter)
	if p.Exact {
		text += "[exact]"
	}
	if p.Uncounted {
		text += "[uncounted]"
	}
	for _, e := range p.Errors {
		text += fmt.Sprintf("[%d× %s]", e.Events, e.Text)
	}
	return text
}

func ifSet[T string | int64](format string, value T) string {
	var zero T
	if value == zero {
		return ""
	}
	return fmt.Sprintf(format, value)
}
