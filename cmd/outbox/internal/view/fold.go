package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/operate/status"
)

// FoldFrom is the number of similar notes from which text output folds them into one.
const FoldFrom = 3

// examples joins the first few names, and counts the others.
func examples(names []string) string {
	const shown = 3
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// Problem is a problem as the text of `outbox status` and `outbox doctor` shows it.
type Problem struct {
	status.Problem
	// Repeats is set if an earlier problem stands for this one.
	Repeats bool
	// Others names the subscribers or groups whose problems this one stands for.
	Others []string
}

// FoldProblems finds the problems that repeat for several subscribers or groups. It keeps all
// problems, in their order.
func FoldProblems(problems []status.Problem) []Problem {
	folded := make([]Problem, len(problems))
	repeatsOf := make(map[int][]int)
	for i, p := range problems {
		folded[i].Problem = p
		first := slices.IndexFunc(problems[:i], func(earlier status.Problem) bool { return alike(earlier, p) })
		if first >= 0 {
			repeatsOf[first] = append(repeatsOf[first], i)
		}
	}
	for first, repeats := range repeatsOf {
		if 1+len(repeats) < FoldFrom {
			continue
		}
		for _, i := range repeats {
			folded[i].Repeats = true
			folded[first].Others = append(folded[first].Others, subject(problems[i]))
		}
	}
	return folded
}

// alike reports whether two problems have the same kind, the same errors and the same advice.
func alike(a, b status.Problem) bool {
	sameAdvice := func(a, b status.Remedy) bool { return a.When == b.When }
	sameError := func(a, b status.ErrorCount) bool { return a.Text == b.Text }
	return subject(a) != "" && subject(b) != "" && a.Kind == b.Kind &&
		slices.EqualFunc(a.Errors, b.Errors, sameError) && slices.EqualFunc(a.Remedies, b.Remedies, sameAdvice)
}

// subject returns the subscriber or the group that has the problem. It returns "" for a problem
// that never folds: failing events, which are already grouped, and a single worker's trouble.
func subject(p status.Problem) string {
	switch p.Kind {
	case status.ProblemFailing:
		return ""
	case status.ProblemDown, status.ProblemDegraded, status.ProblemDiffering:
		return p.Group
	}
	return p.Subscriber
}

// FailuresFirst sorts the problems that are deliberate, temporary or harmless after the others.
func FailuresFirst(problems []Problem) []Problem {
	rank := func(p Problem) int {
		switch p.Kind {
		case status.ProblemPaused, status.ProblemStarting, status.ProblemStopping, status.ProblemAwaited, status.ProblemDegraded,
			status.ProblemHold, status.ProblemWithdrawn, status.ProblemReplaying:
			return 1
		}
		return 0
	}
	return slices.SortedStableFunc(slices.Values(problems), func(a, b Problem) int { return cmp.Compare(rank(a), rank(b)) })
}

// Likewise returns the sentences that stand for the folded problems, or "" if there are none.
func (p Problem) Likewise() string {
	if len(p.Others) == 0 {
		return ""
	}
	return "Also affected: " + examples(p.Others) + ". `outbox status -o wide` shows each."
}
