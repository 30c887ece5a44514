package console_test

import (
	"flag"
	"fmt"
	"html"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/console"
)

var update = flag.Bool("update", false, "rewrite the golden file in testdata")

// TestTexts compares the texts of the pages in [scenes] with the golden file.
func TestTexts(t *testing.T) {
	t.Parallel()
	const file = "testdata/texts.txt"
	var got strings.Builder
	played := 0
	for _, scene := range scenes {
		t.Run(scene.name, func(t *testing.T) {
			fmt.Fprintf(&got, "# %s\n\n", scene.name)
			scene.play(t, &transcript{site: open(t, nil), out: &got})
			played++
		})
	}
	if played < len(scenes) {
		t.Skip("the golden file needs all scenes")
	}

	text := strings.TrimSuffix(got.String(), "\n")
	if *update {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if text != string(want) {
		t.Errorf("%s is not up to date: look at what `go test ./console -run TestTexts -args -update` changes\n%s",
			file, firstDifference(text, string(want)))
	}
}

// firstDifference describes the first line in which two different texts differ.
func firstDifference(got, want string) string {
	for line := 1; ; line++ {
		gotLine, gotRest, gotMore := strings.Cut(got, "\n")
		wantLine, wantRest, wantMore := strings.Cut(want, "\n")
		if gotLine != wantLine || !gotMore || !wantMore {
			return fmt.Sprintf("line %d:\n got %s\nwant %s", line, gotLine, wantLine)
		}
		got = gotRest
		want = wantRest
	}
}

// transcript records the texts of the pages that a scene visits.
type transcript struct {
	*site
	change func(*console.Config)
	out    *strings.Builder
}

// fresh returns a new console, so that no text depends on the age of a cached overview.
func (r *transcript) fresh(t *testing.T) *site {
	t.Helper()
	s := openOn(t, r.db, r.change)
	s.hurried = r.hurried
	return s
}

func (r *transcript) record(t *testing.T, title, page, marker string) {
	t.Helper()
	fmt.Fprintf(r.out, "## %s\n%s\n", withoutVariables(title), textOf(element(t, page, marker)))
}

// get records the content of the page at path, and returns the page.
func (r *transcript) get(t *testing.T, path string) string {
	t.Helper()
	return r.getPart(t, path, "<main")
}

// getPart is like get, but records only the element with the marker.
func (r *transcript) getPart(t *testing.T, path, marker string) string {
	t.Helper()
	code, page := r.fresh(t).request(t, "GET", path, nil)
	r.record(t, fmt.Sprintf("GET /%s: %d", path, code), page, marker)
	return page
}

// post submits a form, and records the content of the resulting page.
func (r *transcript) post(t *testing.T, form url.Values) {
	t.Helper()
	code, page := r.fresh(t).request(t, "POST", "act", form)
	r.record(t, fmt.Sprintf("POST %s: %d", form.Get("do"), code), page, "<main")
}

type replacement struct {
	pattern *regexp.Regexp
	with    string
}

func replaceAll(text string, replacements []replacement) string {
	for _, r := range replacements {
		text = r.pattern.ReplaceAllString(text, r.with)
	}
	return text
}

// flattening turns markup into lines of text.
var flattening = []replacement{
	// A timeline shows a gap only if the machine was slow.
	{regexp.MustCompile(`(?s)<li class="wait">.*?</li>`), ""},
	{regexp.MustCompile(`\s+`), " "},
	{regexp.MustCompile(`<input [^>]*placeholder="([^"]*)"[^>]*>`), "($1)"},
	{regexp.MustCompile(`</t[hd]>|</dt>|</option>`), " | "},
	{regexp.MustCompile(`<(a|button) [^>]*class="(button|copy)[^>]*>(.*?)</(a|button)>`), " [$3] "},
	{regexp.MustCompile(`</(h\d|p|li|tr|dd|div|nav|label|summary|figcaption|details)>`), "\n"},
	{regexp.MustCompile(`</?(span|strong|code|wbr)\b[^>]*>`), "\x00"},
	{regexp.MustCompile(`\x00\x00+`), " "}, // Adjacent elements are set apart by the style sheet.
	{regexp.MustCompile(`\x00`), ""},
	{regexp.MustCompile(`<[^>]*>`), " "},
	{regexp.MustCompile(` +`), " "},
	{regexp.MustCompile(` ([.,])( |\n)`), "$1$2"},
}

// variables are the parts of a text that differ from run to run.
var variables = []replacement{
	{regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f-]{27}|…[0-9a-f]{4})`), "{uuid}"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d[T ][\d:.]*\dZ?`), "{time}"},
	{regexp.MustCompile(`(\d+ [A-Z][a-z]{2}( \d{4})?, )?\d\d:\d\d(:\d\d(\.\d+)?)?`), "{time}"},
	{regexp.MustCompile(`(< )?\b\d+(\.\d)? (ms|s|min|h)\b`), "{duration}"},
	{regexp.MustCompile(`\b[3-6]\d\d,\d{3}\b`), "{rate}"}, // see playOutage
}

func withoutVariables(text string) string { return replaceAll(text, variables) }

// textOf returns the text of markup, with a line for each block, and buttons in brackets.
func textOf(markup string) string {
	var text strings.Builder
	for line := range strings.Lines(html.UnescapeString(replaceAll(markup, flattening))) {
		line = strings.Trim(line, " |\n")
		if line != "" {
			text.WriteString(withoutVariables(line) + "\n")
		}
	}
	return text.String()
}
