package catalogue

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Markdown returns the document for people: a table of the events, what needs attention, and the
// data of each event.
func (d *Document) Markdown() string {
	var table, attention, data strings.Builder
	events := d.events()
	columns := []string{"event", "about", "versions"}
	defined := false
	looked := false
	tagged := false
	for _, e := range events {
		defined = defined || e.defined() != nil
		for _, m := range e.versions {
			tagged = tagged || len(m.Tags) > 0
			looked = looked || m.Seen != nil
		}
	}
	if tagged {
		columns = append(columns, "defined by")
	}
	if looked {
		columns = append(columns, "publishers", "subscribers")
	}
	table.WriteString("| " + strings.Join(columns, " | ") + " |\n" + strings.Repeat("|---", len(columns)) + "|\n")
	for _, e := range events {
		name := escape(e.name)
		var versions, by []string
		var of *seen
		for _, m := range e.versions {
			versions = append(versions, fmt.Sprint(m.Version))
			for _, t := range m.Tags {
				by = append(by, t.Name)
			}
			if m.Seen != nil {
				of = m.Seen
			}
			if defined && m.Payload == nil {
				fmt.Fprintf(&attention, "- %s, version %d, was seen, and no definition has it.\n", name, m.Version)
			}
		}
		cells := []string{name, escape(e.aggregate), strings.Join(versions, ", ")}
		if tagged {
			cells = append(cells, list(by))
		}
		switch {
		case looked && of == nil:
			cells = append(cells, "–", "–")
			fmt.Fprintf(&attention, "- %s was not seen in the last 30 days.\n", name)
		case looked:
			cells = append(cells, list(of.Publishers), list(of.Subscribers))
			if len(of.Subscribers) == 0 {
				fmt.Fprintf(&attention, "- %s has no subscriber.\n", name)
			}
		}
		table.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if m := e.defined(); m != nil {
			fmt.Fprintf(&data, "\n## %s\n\n%s", name, m.table())
		}
	}
	for _, part := range d.unread {
		fmt.Fprintf(&attention, "- Not understood: %s.\n", escape(part))
	}
	text := "# Events of " + escape(d.Title()) + "\n\n"
	if len(events)+len(d.unread) == 0 {
		return text + "There are none.\n"
	}
	text += table.String()
	if attention.Len() > 0 {
		text += "\n**Look at these:**\n\n" + attention.String()
	}
	return text + data.String()
}

// table lists the fields of the data.
func (m *message) table() string {
	fields := m.Payload.fields()
	if len(fields) == 1 {
		return fmt.Sprintf("Version %d. The data is %s.\n", m.Version, escape(fields[0].kind()))
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Version %d.\n\n| field | type | |\n|---|---|---|\n", m.Version)
	for _, f := range fields[1:] {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", code(f.path), escape(f.kind()), f.remarks())
	}
	return b.String()
}

// list joins names. The same one can come several times in a row.
func list(names []string) string {
	var unique []string
	known := make(map[string]bool)
	for _, name := range names {
		if !known[name] {
			unique = append(unique, escape(name))
		}
		known[name] = true
	}
	if len(unique) == 0 {
		return "–"
	}
	return strings.Join(unique, ", ")
}

// marks matches the text up to a character that Markdown would interpret: anywhere, at the edge of
// a word, at the edge of a line, or as a part of a link.
var marks = regexp.MustCompile("[`" + `\\*\[<|&~$]|\b_+|_+\b|^[-+#>]|^\d+[.)]|#$|:/|www\.`)

// escape returns a name as text that Markdown does not interpret.
func escape(name string) string {
	return marks.ReplaceAllStringFunc(strings.TrimSpace(words.Clean(name)), func(mark string) string {
		last := len(mark) - 1
		return strings.ReplaceAll(mark[:last], "_", `\_`) + `\` + mark[last:]
	})
}

// code returns a name as code in a table, or as plain text if the name could end the code.
func code(name string) string {
	if name == "" || strings.ContainsAny(name, "`\\") {
		return escape(name)
	}
	return "`" + strings.ReplaceAll(words.Clean(name), "|", `\|`) + "`"
}
