package view

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
)

func TestFoldProblems(t *testing.T) {
	t.Parallel()
	of := func(kind admin.ProblemKind, names ...string) (problems []admin.Problem) {
		for _, name := range names {
			problems = append(problems, admin.Problem{Kind: kind, Title: name, Subscriber: name, Group: name})
		}
		return problems
	}
	otherError := of(admin.ProblemAway, "a", "b", "c", "d")
	otherError[1].Errors = []admin.ErrorCount{{Text: "no such host"}}
	otherAdvice := of(admin.ProblemMissing, "a", "b", "c", "d")
	otherAdvice[0].Remedies = []admin.Remedy{{When: "If it was renamed"}}

	for name, tt := range map[string]struct {
		problems []admin.Problem
		want     string
	}{
		"two stay apart":            {of(admin.ProblemPaused, "a", "b"), "a b"},
		"groups fold":               {of(admin.ProblemDown, "a", "b", "c"), "a+b+c"},
		"failing events never fold": {of(admin.ProblemFailing, "a", "b", "c"), "a b c"},
		"another error stays":       {otherError, "a+c+d b"},
		"other advice stays":        {otherAdvice, "a b+c+d"},
		"failures come first":       {append(of(admin.ProblemStarting, "a", "b", "c"), of(admin.ProblemDead, "d")...), "d a+b+c"},
	} {
		var shown []string
		for _, p := range FailuresFirst(FoldProblems(tt.problems)) {
			if !p.Repeats {
				shown = append(shown, strings.Join(append([]string{p.Title}, p.Others...), "+"))
			}
		}
		if got := strings.Join(shown, " "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
