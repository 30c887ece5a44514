package screen

import (
	"fmt"
	"strings"
)

// ShortType shortens an event type. A dotted type loses its beginning, which is the namespace.
func ShortType(name string, width int) string {
	if !strings.Contains(name, ".") {
		return Cut(name, width, true)
	}
	return cutAfter(name, 0, width)
}

// ShortError shortens an error. A wrapped error keeps mostly its end, which is the cause.
func ShortError(text string, width int) string {
	if !strings.Contains(text, ": ") {
		return Cut(text, width, false)
	}
	return cutAfter(text, width/4, width)
}

// cutAfter shortens text to width. It keeps the first head cells, and the end.
func cutAfter(text string, head, width int) string {
	if Width(text) <= width || width < minCutWidth {
		return Cut(text, width, false)
	}
	return cells.Truncate(text, head, "") + "…" + cells.TruncatePrefix(text, width-head-1, "")
}

// ShortTypes shortens a comma-separated list of event types. It counts the types that do not fit.
func ShortTypes(list string, width int) string {
	if Width(list) <= width {
		return list
	}
	types := strings.Split(list, ", ")
	short := Cut(Count(len(types), "type"), width, false)
	for n := 1; n < len(types); n++ {
		longer := fmt.Sprintf("%s, +%d", strings.Join(types[:n], ", "), len(types)-n)
		if Width(longer) > width {
			break
		}
		short = longer
	}
	return short
}
