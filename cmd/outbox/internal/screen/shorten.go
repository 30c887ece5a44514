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
	if short := foldList(list, width); Width(short) <= width {
		return short
	}
	return Cut(Count(1+strings.Count(list, ", "), "type"), width, false)
}

// foldList keeps the names of a comma-separated list that fit into width, and counts the others. It
// keeps the first name even if that does not fit.
func foldList(list string, width int) string {
	if Width(list) <= width {
		return list
	}
	names := strings.Split(list, ", ")
	short := list
	for n := 1; n < len(names); n++ {
		longer := fmt.Sprintf("%s, +%d", strings.Join(names[:n], ", "), len(names)-n)
		if n > 1 && Width(longer) > width {
			break
		}
		short = longer
	}
	return short
}
