package screen

import (
	"cmp"
	"context"
	"io"
	"regexp"
	"strings"
	"time"
)

// Sequences of a terminal. A frame is drawn over the last one, line by line, and shown at once: so
// nothing flickers.
const (
	open      = "\x1b[?1049h\x1b[?25l" // another page, without a cursor
	shut      = "\x1b[?25h\x1b[?1049l"
	hold      = "\x1b[?2026h\x1b[H" // from the top; show nothing until release
	clearLine = "\x1b[K"
	clearRest = "\x1b[J"
	release   = "\x1b[?2026l"
)

// Refresh shows what frame returns, and asks it again after each pause until ctx ends. Then the
// last frame stays on the terminal as ordinary text. frame also returns the terminal, whose size
// can change. Refresh ends with the first error.
func Refresh(ctx context.Context, w io.Writer, pause time.Duration, frame func() (text string, s Screen, err error)) (err error) {
	last, place, err := frame()
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, open); err != nil {
		return err
	}
	defer func() {
		_, writing := io.WriteString(w, shut+last)
		err = cmp.Or(err, writing)
	}()
	for {
		if _, err := io.WriteString(w, place.draw(last)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		var text string
		text, place, err = frame()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		last = text
	}
}

// draw returns a frame as what the terminal needs to show it over the last one. What has no room is
// left out.
func (s Screen) draw(text string) string {
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	rest := "\n" + clearRest // on a line of its own: it would take the last character of a full one
	if len(lines) >= s.Height {
		lines = lines[:s.Height]
		rest = ""
	}
	for i, line := range lines {
		lines[i] = clip(line, s.Width)
	}
	return hold + clearLine + strings.Join(lines, "\n"+clearLine) + rest + release
}

// tones are the sequences of [Screen.Paint], which take no room.
var tones = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// clip cuts a line that can have tones.
func clip(line string, width int) string {
	if Width(tones.ReplaceAllString(line, "")) <= width {
		return line
	}
	var b strings.Builder
	room := width - 1
	for len(line) > 0 {
		next := tones.FindStringIndex(line)
		if next == nil {
			next = []int{len(line), len(line)}
		}
		text := cells.Truncate(line[:next[0]], room, "")
		room -= Width(text)
		b.WriteString(text + line[next[0]:next[1]])
		if len(text) < next[0] {
			return b.String() + "…"
		}
		line = line[next[1]:]
	}
	return b.String()
}
