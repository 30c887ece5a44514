package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html/template"
	"strings"
)

const (
	// maxFolded is the largest payload, in bytes, that can be folded, and maxHeight the deepest.
	// Any other is text: a browser would take long for so many elements.
	maxFolded = 256 << 10
	maxHeight = 100
	// maxShown is how many bytes of a payload a page shows.
	maxShown = 1 << 20
)

// pretty writes JSON for the eye. Its text is the JSON itself, digit by digit: numbers are never
// decoded, and what is folded away is still there to be copied.
func pretty(raw json.RawMessage) template.HTML {
	var value node
	if len(raw) <= maxFolded {
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		value = read(d)
	}
	if len(raw) > maxFolded || value.height > maxHeight {
		text := raw[:min(len(raw), maxShown)]
		more := ""
		if len(raw) > len(text) {
			more = fmt.Sprintf("\n… %d more bytes: outbox events show ID -o json", len(raw)-len(text))
		}
		return template.HTML(template.HTMLEscapeString(strings.ToValidUTF8(string(text), "") + more))
	}
	var b strings.Builder
	value.write(&b, "", "", "")
	return template.HTML(b.String())
}

// node is a value; those of an object have a key.
type node struct {
	open, shut string // of an object or array
	class      string // of a scalar
	text, key  string
	children   []node
	height     int // how deep its children are nested
}

// read reads a value of valid JSON, as a jsonb column has it.
func read(d *json.Decoder) node {
	token, _ := d.Token()
	delim, ok := token.(json.Delim)
	if !ok {
		n := node{class: "n", text: quote(token)}
		if _, text := token.(string); text {
			n.class = "s"
		}
		return n
	}
	n := node{open: "{", shut: "}"}
	if delim == '[' {
		n.open = "["
		n.shut = "]"
	}
	for d.More() {
		var key string
		if delim == '{' {
			name, _ := d.Token()
			key = quote(name)
		}
		child := read(d)
		child.key = key
		n.children = append(n.children, child)
		n.height = max(n.height, child.height+1)
	}
	_, _ = d.Token()
	return n
}

func quote(v any) string {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // a string, a number, a boolean or null
	return template.HTMLEscapeString(strings.TrimSpace(text.String()))
}

// write writes whole lines.
func (n node) write(b *strings.Builder, indent, key, comma string) {
	switch {
	case n.open == "":
		fmt.Fprintf(b, "%s%s<span class=\"%s\">%s</span>%s\n", indent, key, n.class, n.text, comma)
		return
	case len(n.children) == 0:
		fmt.Fprintf(b, "%s%s%s%s%s\n", indent, key, n.open, n.shut, comma)
		return
	}
	fold := n.key != "" // members of an object; lines in a row would be too close to touch
	if fold {
		fmt.Fprintf(b, `<details open><summary data-rest="%d %s%s">`, len(n.children), n.shut, comma)
	}
	b.WriteString(indent + key + n.open + "\n")
	if fold {
		b.WriteString("</summary>")
	}
	for i, c := range n.children {
		k := ""
		comma := ","
		if c.key != "" {
			k = `<span class="k">` + c.key + `</span>: `
		}
		if i == len(n.children)-1 {
			comma = ""
		}
		c.write(b, indent+"  ", k, comma)
	}
	b.WriteString(indent + n.shut + comma + "\n")
	if fold {
		b.WriteString("</details>")
	}
}
