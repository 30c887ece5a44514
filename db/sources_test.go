package db_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// querySource is a query as it stands in db/queries.
type querySource struct {
	name   string
	header string // the comments above the statement
	code   string // the statement without comments, on one line
}

var (
	queryHeader = regexp.MustCompile(`^.*\n(--.*\n)*`)
	sqlComment  = regexp.MustCompile(`--.*`)
)

func querySources(t *testing.T) (all []querySource) {
	t.Helper()
	for _, file := range must(filepath.Glob("queries/*/*.sql"))(t) {
		for _, text := range strings.Split(string(must(os.ReadFile(file))(t)), "-- name: ")[1:] {
			header := queryHeader.FindString(text)
			code := sqlComment.ReplaceAllString(text[len(header):], "")
			all = append(all, querySource{strings.Fields(header)[0], header, strings.Join(strings.Fields(code), " ")})
		}
	}
	return all
}

// A change to the rule "this event is pending for this subscriber" must reach all of its copies.
func TestCopiesOfThePendingRuleAreTagged(t *testing.T) {
	t.Parallel()
	patterns := regexp.MustCompile(`\b(patterns|LIKE)\b`)
	since := regexp.MustCompile(`\bsinces?\b`)
	bit := regexp.MustCompile(`\bevents\.outbox_(bit|mark|unmarked|scan)\b`)
	var copies int
	for _, q := range querySources(t) {
		if !patterns.MatchString(q.code) || !since.MatchString(q.code) || !bit.MatchString(q.code) {
			continue
		}
		copies++
		if !strings.Contains(q.header, "rule:pending") {
			t.Errorf("%s combines patterns, since and the bit: add the line \"-- rule:pending\" to its header", q.name)
		}
	}
	if copies == 0 {
		t.Error("found no copy of the rule, want some: the search no longer fits the queries")
	}
}

// plannerHint matches the idioms of db/queries/README.md that show in a statement's text.
var plannerHint = regexp.MustCompile(strings.Join([]string{
	`OFFSET 0`,
	`= ANY \(ARRAY\[`,
	`\|\| '' `,
	`COALESCE\([\w.]*published_at, 'infinity'\) = `,
	`\(SELECT sqlc\.n?arg\(\w+\)::\w+\[\]\)`,
	`>= 'infinity'`,
}, "|"))

// withoutPlanTest says why some queries with a planner hint need no case in [TestPlans].
var withoutPlanTest = map[string]string{
	"ChangedRows":          "It reads no table itself. OFFSET 0 only keeps a digest from being computed twice.",
	"ForgetOrphanedOwed":   "Only a repair runs it, and it must compare every owed row with the events, so it may read both tables whole.",
	"LockFlags":            "It scans no table. ON CONFLICT finds the rows, always through the primary key.",
	"MoveDue":              "OFFSET 0 only keeps it from calling events.outbox_move_due twice. EXPLAIN does not show the plans in that function.",
	"RowSecurity":          "It reads only the system catalogue, whose size does not depend on the events.",
	"TablesWithStatistics": "It reads only the system catalogue, whose size does not depend on the events.",
}

// requirePlansOfHintedQueries fails unless each query with a planner hint was either checked by one
// of the checkers, or is excused.
func requirePlansOfHintedQueries(t *testing.T, checkers []*planChecker) {
	checked := map[string]bool{}
	for _, s := range checkers {
		if len(s.checked) == 0 { // -run has selected only some subtests.
			return
		}
		maps.Copy(checked, s.checked)
	}
	unchecked := map[string]bool{}
	for _, q := range querySources(t) {
		hint := plannerHint.FindString(q.code)
		if hint == "" || checked[q.name] {
			continue
		}
		unchecked[q.name] = true
		if withoutPlanTest[q.name] == "" {
			t.Errorf("%s has the planner hint %q, but no plan test: add a planCase, or a reason to withoutPlanTest", q.name, hint)
		}
	}
	for name := range withoutPlanTest {
		if !unchecked[name] {
			t.Errorf("%s has a plan test, has no planner hint, or is gone: remove it from withoutPlanTest", name)
		}
	}
}
