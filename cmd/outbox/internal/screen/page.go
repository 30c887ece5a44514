package screen

import (
	"cmp"
	"context"
	"io"
	"regexp"
	"strings"
	"time"
)

// Terminal escape sequences. To avoid flicker, each frame overwrites the previous one line by line,
// in one synchronised update.
const (
	enterAltScreen = "\x1b[?1049h\x1b[?25l" // also hides the cursor
	leaveAltScreen = "\x1b[?25h\x1b[?1049l"
	beginFrame     = "\x1b[?2026h\x1b[H" // also moves to the top left
	clearLine      = "\x1b[K"
	clearRest      = "\x1b[J"
	endFrame       = "\x1b[?2026l"
)

// Refresh redraws the text that frame returns at each interval, until ctx is cancelled or an error
// occurs. The last frame then stays on the terminal as ordinary text. frame also returns the
// Screen, because the terminal can be resized.
func Refresh(
	ctx context.Context,
	w io.Writer,
	interval time.Duration,
	frame func() (text string, s Screen, err error),
) (err error) {
	last, display, err := frame()
	if err != nil {
		return err
	}
	if _, err := io.WriteString(w, enterAltScreen); err != nil {
		return err
	}
	defer func() {
		_, writeErr := io.WriteString(w, leaveAltScreen+last)
		err = cmp.Or(err, writeErr)
	}()

	for {
		if _, err := io.WriteString(w, display.draw(last)); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		}
		var text string
		text, display, err = frame()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return err
		}
		last = text
	}
}

// draw returns the output that replaces the previous frame with text, clipped to the screen.
func (s Screen) draw(text string) string {
	var lines []string
	free := s.Height
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		fitted, rows := fitLine(line, s.Width)
		if rows > free {
			break
		}
		lines = append(lines, fitted)
		free -= rows
	}
	// clearRest needs its own line, because it would erase the last character of a full line.
	rest := "\n" + clearRest
	if free == 0 {
		rest = ""
	}
	return beginFrame + clearLine + strings.Join(lines, "\n"+clearLine) + rest + endFrame
}

// fitLine clips a line to width, and returns how many rows it takes. It leaves a link to the manual
// for the terminal to wrap, so that the link still opens.
func fitLine(line string, width int) (fitted string, rows int) {
	plain := toneSequence.ReplaceAllString(line, "")
	if width <= 0 || !isLink(plain) {
		return clip(line, width), 1
	}
	rows = (Width(plain) + width - 1) / width
	padding := strings.Repeat(" ", rows*width-Width(plain)) // overwrites the previous frame
	return line + padding, rows
}

// toneSequence matches the escape sequences of [Screen.Paint], which have no width.
var toneSequence = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// clip truncates a line that may contain colour sequences.
func clip(line string, width int) string {
	if Width(toneSequence.ReplaceAllString(line, "")) <= width {
		return line
	}
	var b strings.Builder
	available := width - 1
	for len(line) > 0 {
		next := toneSequence.FindStringIndex(line)
		if next == nil {
			next = []int{len(line), len(line)}
		}
		text := cells.Truncate(line[:next[0]], available, "")
		available -= Width(text)
		b.WriteString(text + line[next[0]:next[1]])
		if len(text) < next[0] {
			return b.String() + "…"
		}
		line = line[next[1]:]
	}
	return b.String()
}
