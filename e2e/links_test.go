package e2e_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
)

var (
	checkout = os.DirFS("..")

	fencedCode      = regexp.MustCompile("(?s)```.*?```")
	markdownLink    = regexp.MustCompile(`\]\(([^):\s]+)\)`) // without a scheme
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor     = regexp.MustCompile(`[^\pL\pN_ -]`)
	// pageMention finds a page in a message, a comment or an alert. A heading can stand before it, in
	// quotes, or follow it as an anchor.
	pageMention = regexp.MustCompile(`(?:"([A-Z][\w ]+)\\?" in)?[\s"(](?:\.\./)*(docs/[\w/-]+\.md)(?:#([\w-]+))?`)
	// fileURL finds the URL of one of our files, also where Go code joins it from two parts. A report
	// quotes the heading, because an anchor would not fit into 80 columns.
	fileURL = regexp.MustCompile(`(?:outbox/outbox/(?:blob|tree)/main/|(?:“([\w ]+)” in " \+ )?(manual)\.(?:URL|MainDocs) ?\+ ?["\x60])([\w./-]*\w)(?:#([\w-]+))?`)
	// productFile matches the files whose text reaches users who have no clone.
	productFile = regexp.MustCompile(`\.(go|html)$|^deploy/|^db/roles\.sql$`)
	toolFile    = regexp.MustCompile(`_test\.go$|^(bench|tools|examples|internal/lab/testrig)/`)
)

// TestDocumentedLinks follows the links between pages, and those from the product to the pages.
func TestDocumentedLinks(t *testing.T) {
	t.Parallel()
	var links, mentions int
	err := fs.WalkDir(checkout, ".", func(file string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if file != "." && entry.Name()[0] == '.' || entry.Name() == "testdata" || entry.Name() == "node_modules" {
				return fs.SkipDir
			}
			return nil
		}
		switch path.Ext(file) {
		case ".md":
			for _, link := range markdownLink.FindAllStringSubmatch(proseOf(t, file), -1) {
				target, anchor, _ := strings.Cut(link[1], "#")
				if target == "" {
					target = entry.Name()
				}
				followLink(t, file, path.Join(path.Dir(file), target), anchor)
				links++
			}
		case ".go", ".sql", ".yaml", ".json", ".html", ".sh", ".service":
			text, err := fs.ReadFile(checkout, file)
			if err != nil {
				return err
			}
			for line := range strings.Lines(string(text)) {
				// This is much faster than the expressions.
				if strings.Contains(line, ".md") || strings.Contains(line, "/main/") {
					mentions += followMentions(t, file, line)
				}
			}
		}
		return nil
	})
	if err != nil || links < 100 || mentions < 50 {
		t.Errorf("found %d links and %d mentions: %v", links, mentions, err)
	}
}

// followMentions follows the pages that a line of code names, and returns their number.
func followMentions(t *testing.T, file, line string) int {
	t.Helper()
	urls := fileURL.FindAllStringSubmatch(line, -1)
	for _, url := range urls {
		target := url[3]
		if url[2] != "" {
			target = "docs/" + target
		}
		followLink(t, file, target, anchorOf(url[1])+url[4])
	}
	paths := pageMention.FindAllStringSubmatch(line, -1)
	for _, mention := range paths {
		followLink(t, file, mention[2], anchorOf(mention[1])+mention[3])
		before, _, _ := strings.Cut(line, mention[2])
		if productFile.MatchString(file) && !toolFile.MatchString(file) && !strings.Contains(before, "// ") {
			t.Errorf("%s names %s, want its URL: users have no clone", file, mention[2])
		}
	}
	return len(urls) + len(paths)
}

// TestDocumentedIndex fails for a page that is more than two links away from the README.
func TestDocumentedIndex(t *testing.T) {
	t.Parallel()
	const indexPage = "docs/README.md"
	if !strings.Contains(proseOf(t, "README.md"), "]("+indexPage+")") {
		t.Errorf("the README does not link to %s", indexPage)
	}
	index := proseOf(t, indexPage)
	for _, page := range documented.Pages(t, "..") {
		link := "](" + strings.TrimPrefix(page, "docs/") + ")"
		if page != indexPage && !strings.Contains(index, link) {
			t.Errorf("%s does not list %s", indexPage, page)
		}
	}
}

func followLink(t *testing.T, from, target, anchor string) {
	t.Helper()
	if _, err := fs.Stat(checkout, target); err != nil {
		t.Errorf("%s: %v", from, err)
		return
	}
	if anchor == "" {
		return
	}
	found := markdownHeading.FindAllStringSubmatch(proseOf(t, target), -1)
	if !slices.ContainsFunc(found, func(heading []string) bool { return anchorOf(heading[1]) == anchor }) {
		t.Errorf("%s: %s has no heading for #%s", from, target, anchor)
	}
}

// anchorOf returns the anchor that GitHub gives a heading.
func anchorOf(heading string) string {
	return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(heading), ""), " ", "-")
}

// proseOf returns a page without its blocks of code.
func proseOf(t *testing.T, page string) string {
	t.Helper()
	text, err := fs.ReadFile(checkout, page)
	if err != nil {
		t.Fatal(err)
	}
	return fencedCode.ReplaceAllString(string(text), "")
}
