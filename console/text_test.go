package console

import (
	"go/scanner"
	"go/token"
	"html"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/manual"
)

func TestAdviceMarksOnlyOurCommands(t *testing.T) {
	const code = `<code class="inline">outbox doctor</code>`
	for text, want := range map[string]string{
		"Run `outbox doctor`.":       "Run " + code + ".",
		"role a`b: `outbox doctor`":  "role a`b: " + code,
		"`Paid` 7 has failed":        "`Paid` 7 has failed",
		"`outbox erase` has failed":  "`outbox erase` has failed",
		"<code>`outbox doctor <b>`&": "&lt;code&gt;`outbox doctor &lt;b&gt;`&amp;",
	} {
		if got := string(advice(text)); got != want {
			t.Errorf("advice(%q) = %q, want %q", text, got, want)
		}
	}
}

// The test reads the string literals of the code whose advice reaches a page.
func TestAdviceKnowsEachCommand(t *testing.T) {
	command := regexp.MustCompile("`(outbox |--)[^`\n]+`")
	for _, pattern := range []string{
		"*.go", "../internal/operate/status/*.go", "../internal/pg/incident/*.go",
		"../internal/lib/words/advice.go", "../internal/pg/schema/endpoint.go",
	} {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("%s matches no file: %v", pattern, err)
		}
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			for _, found := range command.FindAllString(quotedLiterals(t, file), -1) {
				if strings.Contains(string(advice(found)), "`") {
					t.Errorf("%s: a page would show %s with backticks; add it to adviceCommands", file, found)
				}
			}
		}
	}
}

// quotedLiterals returns the double-quoted string literals of a Go file, one per line.
func quotedLiterals(t *testing.T, file string) string {
	t.Helper()
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
	var literals []string
	for {
		_, kind, text := s.Scan()
		if kind == token.EOF {
			return strings.Join(literals, "\n")
		}
		if kind == token.STRING && text[0] == '"' {
			literals = append(literals, text)
		}
	}
}

func TestTypeNameKeepsTheText(t *testing.T) {
	for _, name := range []string{"", "OrderPaid", "com.example.Paid.v2", "urn:a/b_c", "주문.결제", `<wbr>.</a>&amp;"`} {
		got := strings.ReplaceAll(string(typeName(name)), "<wbr>", "")
		if want := html.EscapeString(name); got != want {
			t.Errorf("got %q, want %q: only line breaks may be added", got, want)
		}
	}
}

func TestShortErrorKeepsBothEnds(t *testing.T) {
	for _, filler := range []string{"x", "한"} {
		for _, length := range []int{8, 200, maxListedError, maxListedError + 1, 5000} {
			got := shortError("503" + strings.Repeat(filler, length-8) + "cause")
			want := min(length, maxListedError)
			if utf8.RuneCountInString(got) != want || !strings.HasPrefix(got, "503") || !strings.HasSuffix(got, "cause") {
				t.Errorf("got %q, want %d characters with the status and the cause", got, want)
			}
		}
	}
}

func TestAdviceLinksOnlyToTheManual(t *testing.T) {
	url := manual.URL + "roles.md#erasing"
	link := `<a href="` + url + `" rel="noreferrer">` + url + "</a>"
	for text, want := range map[string]string{
		"See " + url + " for more.": "See " + link + " for more.",
		url + `"><b>`:               link + "&#34;&gt;&lt;b&gt;",
		"https://example.com/hook":  "https://example.com/hook",
	} {
		got := string(advice(text))
		if got != want {
			t.Errorf("advice(%q) = %q, want %q", text, got, want)
		}
	}
}
