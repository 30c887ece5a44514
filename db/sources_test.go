package db_test

import (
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
