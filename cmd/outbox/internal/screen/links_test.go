package screen

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/manual"
)

var link = manual.URL + "operations.md#backlog-grows"

func TestWrapKeepsLink(t *testing.T) {
	t.Parallel()
	got := Wrap("see "+link+" for what to do", 40)
	want := []string{"see", link, "for what to do"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDrawKeepsLink(t *testing.T) {
	t.Parallel()
	const width = 60
	const next = "\n" + clearLine
	twoRows := link + strings.Repeat(" ", 2*width-len(link))
	for height, body := range map[int]string{
		2: "see\n" + clearRest,
		3: "see" + next + twoRows,
		4: "see" + next + twoRows + next + "end",
	} {
		got := Screen{Width: width, Height: height}.draw("see\n" + link + "\nend\n")
		want := beginFrame + clearLine + body + endFrame
		if got != want {
			t.Errorf("%d rows: got %q, want %q", height, got, want)
		}
	}
}

func TestImitatedLinkIsBounded(t *testing.T) {
	t.Parallel()
	const width = 40
	const longestLink = 180
	long := strings.Repeat("x", 5000)
	for name, text := range map[string]string{
		"a long anchor":      manual.URL + "operations.md#" + long,
		"a long page":        manual.URL + long + ".md",
		"a long word before": long + link,
		"a long word after":  link + "?" + long,
		"many links":         strings.Repeat(link+",", 100),
	} {
		got := Width(CutAroundLink(text, width))
		if got > 2*width+longestLink {
			t.Errorf("%s: the cut text has %d cells", name, got)
		}
		for _, line := range Wrap(text, width) {
			if Width(line) > longestLink {
				t.Errorf("%s: a wrapped line has %d cells", name, Width(line))
			}
		}
	}
}
