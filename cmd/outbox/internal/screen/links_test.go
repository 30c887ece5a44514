package screen

import (
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lib/manual"
)

const link = manual.URL + "operations.md#backlog-grows"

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
