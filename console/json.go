package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html/template"
	"strings"

	"github.com/outbox/outbox/internal/lib/input"
)

const (
	// maxTreeBytes and maxTreeDepth limit the payloads that are shown as a collapsible tree. Larger
	// or deeper payloads are shown as plain text, because their tree would slow the browser down.
	maxTreeBytes = 256 << 10
	maxTreeDepth = 100
	// maxShownBytes is the length at which a payload is truncated.
	maxShownBytes = 1 << 20
)

// formatJSON renders a payload as indented, highlighted HTML. The text content of the HTML is the
// JSON itself, so it can be copied: numbers keep every digit, and collapsed parts stay in the page.
// A truncated payload ends with command, which prints all of it and may be empty.
func formatJSON(raw json.RawMessage, command string) template.HTML {
	if len(raw) > maxTreeBytes || input.CheckDepth(raw, maxTreeDepth) != nil {
		text := raw[:min(len(raw), maxShownBytes)]
		more := ""
		if len(raw) > len(text) {
			more = strings.TrimSuffix(fmt.Sprintf("\n… %d more bytes: %s", len(raw)-len(text), command), ": ")
		}
		return template.HTML(template.HTMLEscapeString(strings.ToValidUTF8(string(text), "") + more))
	}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	value := parseNode(d)
	var b strings.Builder
	value.write(&b, "", "", "")
	return template.HTML(b.String())
}

// jsonNode is a parsed JSON value. Unlike a map, it preserves the order of object members.
type jsonNode struct {
	open, close string // the brackets of an object or array; empty for a scalar
	class       string // the CSS class of a scalar
	text, key   string // a scalar's text and an object member's name, as HTML-escaped JSON
	children    []jsonNode
}

// parseNode reads the next value from d. It ignores errors, because a jsonb column always holds
// valid JSON. The caller must limit the depth: beyond [input.MaxDepth], the decoder fails without
// advancing, and the loop would never end.
func parseNode(d *json.Decoder) jsonNode {
	token, _ := d.Token()
	delim, ok := token.(json.Delim)
	if !ok {
		n := jsonNode{class: "n", text: quote(token)}
		if _, isString := token.(string); isString {
			n.class = "s"
		}
		return n
	}
	n := jsonNode{open: "{", close: "}"}
	if delim == '[' {
		n.open = "["
		n.close = "]"
	}
	for d.More() {
		var key string
		if delim == '{' {
			name, _ := d.Token()
			key = quote(name)
		}
		child := parseNode(d)
		child.key = key
		n.children = append(n.children, child)
	}
	_, _ = d.Token() // the closing bracket
	return n
}

// quote encodes a scalar token as JSON, and escapes the result for HTML.
func quote(v any) string {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(v) // Encoding a scalar token cannot fail.
	return template.HTMLEscapeString(strings.TrimSpace(text.String()))
}

// write renders n as complete lines. key precedes the value, and comma follows it.
func (n jsonNode) write(b *strings.Builder, indent, key, comma string) {
	switch {
	case n.open == "":
		fmt.Fprintf(b, "%s%s<span class=\"%s\">%s</span>%s\n", indent, key, n.class, n.text, comma)
		return
	case len(n.children) == 0:
		fmt.Fprintf(b, "%s%s%s%s%s\n", indent, key, n.open, n.close, comma)
		return
	}

	// Only object members are collapsible. Toggles on consecutive lines would be too close to tap.
	collapsible := n.key != ""
	if collapsible {
		fmt.Fprintf(b, `<details open><summary data-rest="%d %s%s">`, len(n.children), n.close, comma)
	}
	b.WriteString(indent + key + n.open + "\n")
	if collapsible {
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
	b.WriteString(indent + n.close + comma + "\n")
	if collapsible {
		b.WriteString("</details>")
	}
}
