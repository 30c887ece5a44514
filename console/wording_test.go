package console

import (
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// usualTerms maps an ambiguous or unusual wording to the terms that the console uses instead.
var usualTerms = map[string]string{
	`\b(holds?|held) up\b|\b(hold|held|\w+ holds) back\b`: "held for the state, or blocks for a problem; only a group's column is Holds back",
	`producer`: "publisher, as in the manual",
	`throughput|errors/min|duration p95|>delays`: "the column title of outbox status",
	`\b(gives?|given|gave) (\w+ ){0,2}up\b`:      "dead, or discarded",
	`published by|(be|been|is|was) published`:    "publisher, or enqueued, because published is a state",
	`not published`:                             "unpublished",
	`\bin retry\b|" fails "`:                    "retrying",
	`(["> ]attempts|events|[">]) ?a minute["<]`: "/min",
	`takes, p95`:                                "duration",
	`\bsen[dt] again\b`:                         "resend",
	`\bma[kd]e a dead letter| pass…`:            "dead-letter",
	`\bgo(es)? out\b`:                           "is delivered",
	`\bshow (it|them)\b`:                        "a label that names its object",
}

// The test reads the source, because the golden file lacks the texts of rare problems and errors.
func TestTheConsoleUsesTheUsualTerms(t *testing.T) {
	t.Parallel()
	for _, pattern := range []string{"templates/*.html", "*.go", "../internal/operate/inspect/filter.go", "../internal/operate/status/*.go", "../internal/operate/delivery/*.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s: no files, error %v", pattern, err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			text := strings.ToLower(displayedText(t, file))
			for unusual, usual := range usualTerms {
				if found := regexp.MustCompile(unusual).FindString(text); found != "" {
					t.Errorf("%s has %q: use %s", file, found, usual)
				}
			}
		}
	}
}

// displayedText returns a whole template, or the string literals of a Go file.
func displayedText(t *testing.T, file string) string {
	t.Helper()
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if filepath.Ext(file) != ".go" {
		return string(source)
	}
	var literals []string
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
	for {
		_, kind, literal := s.Scan()
		switch kind {
		case token.EOF:
			return strings.Join(literals, "\n")
		case token.STRING:
			literals = append(literals, literal)
		}
	}
}
