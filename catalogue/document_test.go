package catalogue

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/operate/status"
)

var update = flag.Bool("update", false, "rewrite the golden files in testdata")

// mergedCatalogue returns the catalogue of two services, with observed usage and with names that
// need escaping.
func mergedCatalogue(t *testing.T) *Document {
	t.Helper()
	billing, err := New("billing", outbox.Define[string]("OrderPlaced", "order"), outbox.Define[[]int]("Counted", "100%"))
	if err != nil {
		t.Fatal(err)
	}
	d := Merge(describe(t, lifted, outbox.Define[everything]("Every|thing\n<b>", "a/b #1?"), outbox.Define[tree]("TreeGrown", "tree")), billing)
	d.AddSeen([]status.EventType{
		{Name: "OrderPlaced", AggregateTypes: []string{"order"}, Versions: []int{3, 2, 0}, Publishers: []string{"shop"}, Subscribers: []string{"ledger", "receipts"}},
		{Name: "OrderPlased", AggregateTypes: []string{"order"}, Versions: []int{1}, Publishers: []string{"shop"}},
		{Name: "Counted", AggregateTypes: []string{"100%"}, Versions: []int{1}, Subscribers: []string{"*"}},
	})
	return d
}

func TestGolden(t *testing.T) {
	t.Parallel()
	d := mergedCatalogue(t)
	for name, got := range map[string][]byte{"several.md": []byte(d.Markdown()), "several.json": d.JSON(), "one.md": []byte(describe(t, lifted).Markdown())} {
		file := filepath.Join("testdata", name)
		if *update {
			if err := os.WriteFile(file, got, 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not up to date (%v): look at what `go test ./catalogue -args -update` changes", file, err)
		}
	}
}

// validator reads a JSON object that maps names to documents, and prints the diagnostics of the
// official AsyncAPI parser. It fails on errors (severity 0) and warnings (severity 1).
const validator = `
import { readFileSync } from 'node:fs'
import asyncapi from '@asyncapi/parser'
const parser = new asyncapi.Parser()
for (const [name, text] of Object.entries(JSON.parse(readFileSync(0, 'utf8')))) {
	const { document, diagnostics } = await parser.parse(text)
	console.log(name + ':', document ? 'valid, with ' + document.allMessages().length + ' messages' : 'invalid')
	for (const d of diagnostics) console.log(['error', 'warning', 'information', 'hint'][d.severity], d.path.join(' '), d.message)
	if (!document || diagnostics.some(d => d.severity <= 1)) process.exitCode = 1
}
`

// TestAsyncAPI validates documents with the official parser.
func TestAsyncAPI(t *testing.T) {
	t.Parallel()
	installed.Program(t, "node")
	// The script must be next to node_modules, or Node.js would not find the parser.
	file := filepath.Join(installed.File(t, "node"), "validate"+rand.Text()+".mjs")
	if err := os.WriteFile(file, []byte(validator), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(file) })
	onlySeen := describe(t)
	onlySeen.AddSeen([]status.EventType{{Name: "OrderPlaced", AggregateTypes: []string{"order"}, Versions: []int{1}}})
	documents, err := json.Marshal(map[string]string{
		"one service":      string(describe(t, lifted).JSON()),
		"several services": string(mergedCatalogue(t).JSON()),
		"Go types":         string(describe(t, define[nullables]()).JSON()),
		"only seen":        string(onlySeen.JSON()),
		"nothing":          string(describe(t).JSON()),
	})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "node", file)
	cmd.Stdin = bytes.NewReader(documents)
	out, err := cmd.CombinedOutput()
	t.Logf("\n%s", out)
	if err != nil {
		t.Error(err)
	}
}

func TestParseRefuses(t *testing.T) {
	t.Parallel()
	for text, says := range map[string]string{
		``:                      "unexpected end",
		`{"openapi": "3.1.0"}`:  "which is an AsyncAPI 3 document",
		`{"asyncapi": "2.6.0"}`: "which is an AsyncAPI 3 document",
		`{"asyncapi": "3.0.0", "channels": {"a": null}}`:                    `channel "a" is null`,
		`{"asyncapi": "3.0.0", "channels": {"a": {"messages": {"b": {}}}}}`: `message "b" has no name`,
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), "not a catalogue") || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// FuzzParse checks that every document that Parse accepts can be rendered, compared and merged.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"asyncapi":"3.0.0","channels":{"%":{"messages":{"a":{"name":"A","payload":{"properties":{"a":{"properties":{"b":null}},"a.b":{}}}}}}}}`))
	for _, tt := range foreignChanges {
		f.Add([]byte(foreign(tt.schema, tt.before)))
	}
	if text, err := os.ReadFile("testdata/several.json"); err == nil {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		d, err := Parse(text)
		if err != nil {
			return
		}
		if page := d.Markdown(); strings.ContainsFunc(page, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
			t.Errorf("a control character in %q", page)
		}
		again, _ := Parse(text)
		if c := Check(d, again); c.Breaks != nil || c.Notes != nil || len(c.Unknown) != 2*len(d.skipped) {
			t.Errorf("it differs from itself: %q", c)
		}
		if _, err := Parse(Merge(d, d).JSON()); err != nil && !strings.Contains(err.Error(), "limit") {
			t.Error(err)
		}
	})
}
