package documented

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/words"
)

// Pages returns the paths of the manual's pages, relative to the repository's root.
func Pages(t *testing.T, root string) (pages []string) {
	t.Helper()
	for _, pattern := range []string{"docs/*.md", "docs/*/*.md"} {
		found, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		pages = append(pages, found...)
	}
	return pages
}

// Block is a fenced code block of a Markdown page.
type Block struct {
	Heading  string // the heading of level 1 or 2 above the block
	Language string // the word after the opening fence, such as "go"; empty for a shell command
	Text     string
}

// headingOrBlock matches both at once, so that a line within a block is never taken for a heading.
var headingOrBlock = regexp.MustCompile("(?m)^##? (.+)|^```(\\w*)\n((?s:.*?)\n)```")

// Blocks returns the code blocks of a Markdown page, in order. It ignores indented blocks.
func Blocks(t *testing.T, page string) (blocks []Block) {
	t.Helper()
	var heading string
	for _, found := range headingOrBlock.FindAllStringSubmatch(Read(t, page), -1) {
		if found[1] != "" {
			heading = found[1]
			continue
		}
		blocks = append(blocks, Block{Heading: heading, Language: found[2], Text: found[3]})
	}
	return blocks
}

// Code returns the code blocks of a Markdown page, keyed by section heading and then by language.
func Code(t *testing.T, page string) map[string]map[string]string {
	t.Helper()
	code := map[string]map[string]string{}
	for _, block := range Blocks(t, page) {
		if code[block.Heading] == nil {
			code[block.Heading] = map[string]string{}
		}
		code[block.Heading][block.Language] = block.Text
	}
	return code
}

// CheckExcerpt fails the test unless excerpt is part of a file that matches the glob pattern,
// regardless of indentation.
func CheckExcerpt(t *testing.T, excerpt, pattern string) {
	t.Helper()
	files, err := filepath.Glob(pattern)
	expect.NoError(t, err)
	for _, file := range files {
		if strings.Contains(words.SingleSpaced(Read(t, file)), words.SingleSpaced(excerpt)) {
			return
		}
	}
	t.Errorf("this excerpt is not part of %s:\n%s", pattern, excerpt)
}

// Read returns the text of a page or an example.
func Read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	expect.NoError(t, err)
	return string(text)
}

// varying matches the parts of an output that differ between runs: UUIDs, dates, times of day and
// durations.
var varying = regexp.MustCompile(strings.Join([]string{
	`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`,
	`\d{4}[-/]\d\d[-/]\d\d`,
	`\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)?`,
	`\b(\d+(\.\d+)? ?(µs|ms|min|s|m|h))+\b`,
}, "|"))

// Shows reports whether output has the lines of sample, in the same order. The output may have
// other lines in between. Spacing, UUIDs, dates, times and durations may differ, and "…" in the
// sample stands for any text within a line.
func Shows(sample, output string) bool {
	var pattern strings.Builder
	for line := range strings.Lines(normalized(sample)) {
		if line != "\n" && line != "…\n" {
			pattern.WriteString(`(?m:^)` + strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*") + `(?s:.*?)`)
		}
	}
	return regexp.MustCompile(pattern.String()).MatchString(normalized(output))
}

// normalized replaces the varying parts of text, and collapses the spaces of each line.
func normalized(text string) string {
	var lines strings.Builder
	for line := range strings.Lines(text) {
		lines.WriteString(varying.ReplaceAllString(words.SingleSpaced(line), "?") + "\n")
	}
	return lines.String()
}
