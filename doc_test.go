package outbox_test

import (
	"go/doc"
	"go/doc/comment"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/words"
)

// TestPackageCommentsQuoteExamples checks that each code block of the package comments is part of
// an example that go test runs.
func TestPackageCommentsQuoteExamples(t *testing.T) {
	t.Parallel()
	examples := slices.Concat(
		runnableExamples(t, "example_test.go"),
		runnableExamples(t, "outboxtest/example_test.go"),
	)
	for _, path := range []string{"doc.go", "outboxtest/doc.go"} {
		blocks := codeBlocks(t, path)
		if len(blocks) == 0 {
			t.Errorf("%s has no code blocks", path)
		}
		for _, block := range blocks {
			containsBlock := func(example string) bool {
				return strings.Contains(words.SingleSpaced(example), words.SingleSpaced(block))
			}
			if !slices.ContainsFunc(examples, containsBlock) {
				t.Errorf("%s shows code that is in no runnable example:\n%s", path, block)
			}
		}
	}
}

// codeBlocks returns the preformatted blocks of a file's package comment, except for tables.
func codeBlocks(t *testing.T, path string) (blocks []string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	const tableRule = "\n---"
	for _, block := range new(comment.Parser).Parse(file.Doc.Text()).Content {
		if code, ok := block.(*comment.Code); ok && !strings.Contains(code.Text, tableRule) {
			blocks = append(blocks, code.Text)
		}
	}
	return blocks
}

// runnableExamples returns the source text of the examples in a file that have an expected output.
func runnableExamples(t *testing.T, path string) (bodies []string) {
	t.Helper()
	source, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), path, source, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	for _, example := range doc.Examples(file) {
		if example.Output != "" {
			start := example.Code.Pos() - file.FileStart
			end := example.Code.End() - file.FileStart
			bodies = append(bodies, string(source[start:end]))
		}
	}
	return bodies
}
