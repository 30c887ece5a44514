package view

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/status"
)

func TestFoldProblems(t *testing.T) {
	t.Parallel()
	of := func(kind status.ProblemKind, names ...string) (problems []status.Problem) {
		for _, name := range names {
			problems = append(problems, status.Problem{Kind: kind, Title: name, Subscriber: name, Group: name})
		}
		return problems
	}
	otherError := of(status.ProblemAway, "a", "b", "c", "d")
	otherError[1].Errors = []status.ErrorCount{{Text: "no such host"}}
	otherAdvice := of(status.ProblemMissing, "a", "b", "c", "d")
	otherAdvice[0].Remedies = []status.Remedy{{When: "If it was renamed"}}

	for name, tt := range map[string]struct {
		problems []status.Problem
		want     string
	}{
		"two stay apart":            {of(status.ProblemPaused, "a", "b"), "a b"},
		"groups fold":               {of(status.ProblemDown, "a", "b", "c"), "a+b+c"},
		"failing events never fold": {of(status.ProblemFailing, "a", "b", "c"), "a b c"},
		"another error stays":       {otherError, "a+c+d b"},
		"other advice stays":        {otherAdvice, "a b+c+d"},
		"failures come first":       {append(of(status.ProblemStarting, "a", "b", "c"), of(status.ProblemDead, "d")...), "d a+b+c"},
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
