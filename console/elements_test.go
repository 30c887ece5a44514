package console_test

import (
	"html"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/operate/status"
)

// A test of behaviour matches markup, numbers, commands and its own data. Only [TestTexts] matches
// the console's sentences and labels, so that a rewording changes one file.

// Each marker is a part of a start tag.
const (
	heading      = `<h1`
	lead         = `class="lead"`
	notice       = `class="notice"`
	warning      = `class="warning"`
	conflict     = `class="warning conflict"`
	effects      = `class="effects"`
	emptyState   = `class="empty"` // an empty list, or an error page
	listHead     = `class="list-head"`
	pager        = `class="pager`
	summary      = `class="sum"`
	timeline     = `class="timeline"`
	confirmation = `<form class="confirm"`
	submitButton = `<button class="button main`
	nextPage     = `rel="next"`
	nobodyRuns   = `data-verdict="bad"`
)

// problemOf returns the marker of a problem.
func problemOf(kind status.ProblemKind) string { return `data-kind="` + string(kind) + `"` }

// element returns the markup of the first element whose start tag contains marker.
func element(t *testing.T, page, marker string) string {
	t.Helper()
	at := strings.Index(page, marker)
	if at < 0 {
		t.Fatalf("no element has %s: %s", marker, page)
	}
	rest := page[strings.LastIndex(page[:at+1], "<"):]
	name := rest[1:strings.IndexAny(rest, " >")]
	depth := 0
	for _, tag := range regexp.MustCompile(`</?`+name+`\b[^>]*>`).FindAllStringIndex(rest, -1) {
		if rest[tag[0]+1] == '/' {
			depth--
		} else {
			depth++
		}
		if depth == 0 {
			return rest[:tag[1]]
		}
	}
	t.Fatalf("the element with %s does not end: %s", marker, page)
	return ""
}

// wantIn fails the test unless the element with the marker contains each text in want.
func wantIn(t *testing.T, page, marker string, want ...string) {
	t.Helper()
	markup := element(t, page, marker)
	for _, text := range want {
		if !strings.Contains(markup, text) {
			t.Errorf("%q is not in: %s", text, markup)
		}
	}
}

var number = regexp.MustCompile(`\b\d+(,\d{3})*\b`)

// wantNumbers fails the test unless the element with the marker shows each number in want. Times
// and durations do not count.
func wantNumbers(t *testing.T, page, marker string, want ...string) {
	t.Helper()
	text := textOf(element(t, page, marker))
	got := number.FindAllString(text, -1)
	for _, n := range want {
		if !slices.Contains(got, n) {
			t.Errorf("the number %s is not in: %s", n, text)
		}
	}
}

func wantAbsent(t *testing.T, page string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(page, text) {
			t.Errorf("%q is in: %s", text, page)
		}
	}
}

var anchor = regexp.MustCompile(`(?s)<a [^>]*?href="([^"]*)".*?</a>`)

// linkTo returns the target of the first link whose markup, including that target, contains text.
func linkTo(t *testing.T, page, text string) string {
	t.Helper()
	for _, link := range anchor.FindAllStringSubmatch(page, -1) {
		if strings.Contains(link[0], text) {
			return html.UnescapeString(link[1])
		}
	}
	t.Fatalf("no link has %q: %s", text, page)
	return ""
}

// wayBack returns the target of the link that leaves a confirmation page.
func wayBack(t *testing.T, page string) string {
	t.Helper()
	return linkTo(t, element(t, page, confirmation), `class="button"`)
}
