package problem_test

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/admin/internal/problem"
	"github.com/outbox/outbox/internal/lib/words"
)

// A phrase must stay the same when the CLI sanitises it for a terminal, and when the console trims
// it as a parameter.
func FuzzPhrases(f *testing.F) {
	for _, seed := range []string{"", "503 it's down", "a\x00b\xff   c\u00a0d", strings.Repeat("주문 ", 40), "kafka: produce to a:1: full"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, lastError string) {
		for _, phrase := range problem.Phrases(lastError) {
			err := admin.Filter{ErrorContains: phrase}.Validate()
			if err != nil || phrase == "" || strings.TrimSpace(words.Clean(phrase)) != phrase {
				t.Errorf("%q: %v", phrase, err)
			}
		}
	})
}
