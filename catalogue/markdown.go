package catalogue

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// Markdown renders the document: a table of the event types, a list of warnings, and the fields of
// each event type.
func (d *Document) Markdown() string {
	var table, attention, data strings.Builder
	events := d.events()
	columns := []string{"event", "about", "versions"}
	var hasDefinitions, hasUsage, hasTags bool
	for _, e := range events {
		hasDefinitions = hasDefinitions || e.newestDefined() != nil
		for _, m := range e.versions {
			hasTags = hasTags || len(m.Tags) > 0
			hasUsage = hasUsage || m.Seen != nil
		}
	}
	if hasTags {
		columns = append(columns, "defined by")
	}
	if hasUsage {
		columns = append(columns, "publishers", "subscribers")
	}
	table.WriteString("| " + strings.Join(columns, " | ") + " |\n" + strings.Repeat("|---", len(columns)) + "|\n")

	for _, e := range events {
		name := escape(e.name)
		var versions, services []string
		var seen *usage
		for _, m := range e.versions {
			versions = append(versions, fmt.Sprint(m.Version))
			for _, t := range m.Tags {
				services = append(services, t.Name)
			}
			if m.Seen != nil {
				seen = m.Seen
			}
			if hasDefinitions && m.Payload == nil {
				fmt.Fprintf(&attention, "- %s, version %d, was seen, and no definition has it.\n", name, m.Version)
			}
		}

		cells := []string{name, escape(e.aggregate), strings.Join(versions, ", ")}
		if hasTags {
			cells = append(cells, joinUnique(services))
		}
		switch {
		case hasUsage && seen == nil:
			cells = append(cells, "–", "–")
			fmt.Fprintf(&attention, "- %s was not seen in the last 30 days.\n", name)
		case hasUsage:
			cells = append(cells, joinUnique(seen.Publishers), joinUnique(seen.Subscribers))
			if len(seen.Subscribers) == 0 {
				fmt.Fprintf(&attention, "- %s has no subscriber.\n", name)
			}
		}
		table.WriteString("| " + strings.Join(cells, " | ") + " |\n")
		if m := e.newestDefined(); m != nil {
			fmt.Fprintf(&data, "\n## %s\n\n%s", name, m.table())
		}
	}
	for _, u := range d.unseen {
		fmt.Fprintf(&attention, "- %s\n", escape(u.String()))
	}
	for _, part := range d.skipped {
		fmt.Fprintf(&attention, "- Not understood: %s.\n", escape(part))
	}

	text := "# Events of " + escape(d.title()) + "\n\n"
	if len(events)+len(d.skipped) == 0 {
		text += "There are none.\n"
	} else {
		text += table.String()
	}
	if attention.Len() > 0 {
		text += "\n**Look at these:**\n\n" + attention.String()
	}
	return text + data.String()
}

// table renders the fields of the message's data as Markdown.
func (m *message) table() string {
	fields := m.Payload.fields()
	if len(fields) == 1 {
		return fmt.Sprintf("Version %d. The data is %s.\n", m.Version, escape(fields[0].kind()))
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Version %d.\n\n| field | type | |\n|---|---|---|\n", m.Version)
	for _, f := range fields[1:] {
		fmt.Fprintf(&b, "| %s | %s | %s |\n", codeSpan(f.path), escape(f.kind()), f.remarks())
	}
	return b.String()
}

// joinUnique escapes and joins names, without duplicates. It returns a dash for an empty list.
func joinUnique(names []string) string {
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

// markdownSyntax matches text that Markdown would interpret. The last character of a match is the
// one to escape. Some characters are special anywhere, and others only at the edge of a word, at
// the edge of a line, or in a link.
var markdownSyntax = regexp.MustCompile("[`" + `\\*\[<|&~$]|\b_+|_+\b|^[-+#>]|^\d+[.)]|#$|:/|www\.`)

// escape returns a name as text that Markdown does not interpret.
func escape(name string) string {
	return markdownSyntax.ReplaceAllStringFunc(strings.TrimSpace(words.Clean(name)), func(mark string) string {
		last := len(mark) - 1
		return strings.ReplaceAll(mark[:last], "_", `\_`) + `\` + mark[last:]
	})
}

// codeSpan formats name as inline code for a table cell. It falls back to escaped text if name
// could break out of the span.
func codeSpan(name string) string {
	if name == "" || strings.ContainsAny(name, "`\\") {
		return escape(name)
	}
	return "`" + strings.ReplaceAll(words.Clean(name), "|", `\|`) + "`"
}
