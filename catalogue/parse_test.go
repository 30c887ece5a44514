package catalogue

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/saved"
)

// foreign returns a document in the style of other tools, with schema as the payload. In schema,
// SELF stands for a $ref to the schema itself, and PART for a $ref to part.
func foreign(schema, part string) string {
	return strings.NewReplacer("SELF", `{"$ref": "#/components/schemas/Data"}`, "PART", `{"$ref": "#/components/schemas/a~1b%20c/0"}`).Replace(`{
		"asyncapi": "3.0.0", "channels": {"order": {"$ref": "#/components/channels/order"}},
		"components": {
			"channels": {"order": {"address": "orders", "messages": {"Paid": {"$ref": "#/components/messages/Paid"}}}},
			"messages": {"Paid": {"x-version": 1.0, "payload": SELF}},
			"schemas": {"Data": ` + schema + `, "a/b c": [` + part + `]}}}`)
}

const (
	anInteger = `{"type": "integer"}`
	aString   = `{"type": "string"}`
)

var foreignChanges = []struct{ schema, before, after, want string }{
	{`{"properties": {"a": PART}}`, anInteger, aString, "breaks: a was integer, and is string"},
	{`{"properties": {"a": PART, "next": SELF}}`, anInteger, aString, "breaks: a was integer, and is string"},
	{`{"properties": {"$ref": PART}}`, anInteger, aString, "breaks: $ref was integer, and is string"},
	{`{"allOf": [{"required": ["a"]}, {"properties": {"a": PART}}]}`, anInteger, aString, "breaks: a was integer, and is string"},
	{`{"properties": {"a": PART}, "additionalProperties": {}}`, anInteger, aString, "breaks: a was integer, and is string"},
	{`{"properties": {"a": {"properties": {"b": PART}}, "a.b": {}}}`, anInteger, aString, "breaks: a.b was integer, and is string"},
	{`{"items": PART}`, anInteger, aString, "breaks: the data was list of integer, and is list of string"},
	{`{"format": "int64", "allOf": [PART]}`, anInteger, aString, "breaks: the data was integer (int64), and is string (int64)"},
	{`{"schemaFormat": "application/schema+json", "schema": PART}`, anInteger, aString, "breaks: the data was integer, and is string"},
	{`PART`, anInteger, `{"type": ["integer", "string"]}`, "breaks: the data was integer, and is (integer or string)"},
	{`PART`, anInteger, `{"type": "integer", "nullable": true}`, "breaks: the data can be null now"},
	{`PART`, anInteger, `{"anyOf": [{"type": "integer"}, {"type": "null"}]}`, "breaks: the data can be null now"},
	{`PART`, `{"required": ["a"]}`, `{}`, "breaks: a is gone"},
	{`{"additionalProperties": false, "allOf": [PART]}`, `{}`, `{"required": ["a"]}`, "breaks: a is unknown to a schema that forbids further fields"},

	{`{"oneOf": [PART, {"items": SELF}]}`, anInteger, aString, `unknown: "oneOf" of the data has changed`},
	{`{"items": [PART]}`, anInteger, aString, `unknown: "items" of the data has changed`},
	{`{"schemaFormat": "application/vnd.apache.avro", "schema": PART}`, `"int"`, `"long"`, `unknown: "schema" of the data has changed`},
	{`{"items": PART}`, `{"enum": [1]}`, `{"enum": ["1"]}`, `unknown: "enum" of [] has changed`},
	{`{"properties": {"a": PART}}`, `{"items": PART}`, `{"items": SELF}`, `unknown: "$ref" of a[] has changed`},
	{`{"additionalProperties": {"type": "integer"}, "allOf": [PART]}`, `{}`, `{"properties": {"a": {}}}`, "unknown: a may break the rules of a schema for further fields"},
	{`{"patternProperties": {"^a": {"type": "integer"}}, "allOf": [PART]}`, `{}`, `{"properties": {"a": {}}}`, "unknown: a may break the rules of a schema for further fields"},
	{`{"maxProperties": 1, "allOf": [PART]}`, `{"properties": {"a": {}}}`, `{"properties": {"a": {}, "b": {}}}`, "unknown: b may break the rules of a schema for further fields"},
	{`PART`, `true`, `false`, `unknown: "not" of the data has changed`},
	{`PART`, `{}`, `{"$ref": "b.json"}`, `unknown: $ref "b.json" is in another file: bundle the files into one`},
	{`PART`, `{}`, `{"$ref": "#/b"}`, `unknown: $ref "#/b" names nothing in this file`},
	{`PART`, `{}`, `SELF`, `unknown: $ref "#/components/schemas/Data" leads only to itself`},

	{`PART`, `{"enum": [1, 2]}`, `{"enum": [2, 1], "title": "a", "examples": [{"$ref": "b"}]}`, ""},
	{`{"additionalProperties": {}, "allOf": [PART]}`, `{}`, `{"properties": {"a": {"type": "string"}}}`, ""},
	{`PART`, `{"type": ["integer", "string"]}`, `{"Type": ["string", "integer"]}`, ""},
}

func parsed(t *testing.T, text string) *Document {
	t.Helper()
	d, err := Parse([]byte(text))
	if err != nil {
		t.Fatalf("%v in %s", err, text)
	}
	return d
}

func TestCheckFilesOfOtherTools(t *testing.T) {
	t.Parallel()
	for _, tt := range foreignChanges {
		c := Check(parsed(t, foreign(tt.schema, tt.before)), parsed(t, foreign(tt.schema, tt.after)))
		got := ""
		for kind, sentences := range map[string][]string{"breaks": c.Breaks, "note": c.Notes, "unknown": c.Unknown} {
			for _, sentence := range sentences {
				got += kind + sentence[strings.Index(sentence, ": "):]
			}
		}
		if got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}

func TestCheckAroundTheData(t *testing.T) {
	t.Parallel()
	text := foreign("{}", "{}")
	for want, change := range map[string][2]string{
		`"address" of`:          {`"orders"`, `"sales"`},
		`"headers" of`:          {`"payload"`, `"headers": {}, "payload"`},
		`"contentType" of`:      {`"asyncapi"`, `"defaultContentType": "text/xml", "asyncapi"`},
		"not a channel keyword": {`"messages"`, `"subscribe"`},
		"no channel has":        {`{"$ref": "#/components/channels/order"}`, `{}`},
		"defined twice":         {`"Paid"`, `"Again": {"name": "Paid", "x-version": "1"}, "Paid"`},
	} {
		if c := Check(parsed(t, strings.Replace(text, change[0], change[1], 1)), parsed(t, text)); !strings.Contains(fmt.Sprint(c.Unknown), want) {
			t.Errorf("got %q, want %s", c, want)
		}
	}
}

func TestParseNamesCauseAndPlace(t *testing.T) {
	t.Parallel()
	chain := func(n int, link string) string {
		var links string
		for i := range n {
			links += strings.ReplaceAll(link, "NEXT", fmt.Sprintf(`{"$ref": "#/components/schemas/a~1b c/%d"}`, i+1)) + ","
		}
		return foreign("PART", links+"{}")
	}
	for _, tt := range [][2]string{
		{"# shop\nasyncapi: 3.0.0\n", "YAML"},
		{foreign("{,}", "{}"), "line 6, column 25"},
		{foreign("\"\xe9\"", "{}"), "not valid UTF-8 at line 6"},
		{foreign(`{"type": "a", "type": "b"}`, "{}"), `"type" twice`},
		{foreign(`{"required": true}`, "{}"), `Paid/payload/required" is not an array`},
		{strings.Replace(foreign("{}", "{}"), "1.0", "1.5", 1), `x-version": "1.5" is not a whole number`},
		{strings.Repeat("[", 201), "limit of 200 levels"},
		{foreign("{}", strings.Repeat("[],", maxValues)+"[]"), "limit of 1,000,000"},
		{chain(300, "NEXT"), "limit of 200 levels"},
		{chain(40, `{"properties": {"a": NEXT, "b": NEXT}}`), "limit of 128 MiB"},
		{chain(40, `{"oneOf": [NEXT, NEXT]}`), "limit of 128 MiB"},
	} {
		if _, err := Parse([]byte(tt[0])); err == nil || !strings.Contains(err.Error(), tt[1]) {
			t.Errorf("got %v, want %s", err, tt[1])
		}
	}
}

func TestCatalogueInEveryForm(t *testing.T) {
	t.Parallel()
	want := string(mergedCatalogue(t).JSON())
	for name, form := range saved.Forms(want) {
		if got := parsed(t, form).JSON(); string(got) != want {
			t.Errorf("%s: %s", name, got)
		}
	}
	for name, form := range saved.UnreadableForms(want) {
		if _, err := Parse([]byte(form.Content)); !form.IsRefusedBy(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
	checkedOutOnWindows := saved.Forms(string(describe(t, placed).JSON()))["CRLF"]
	if err := checkOrUpdate("Test", saved.File(t, checkedOutOnWindows), false, []Definition{placed}); err != nil {
		t.Error(err)
	}
}

func TestNamesStayText(t *testing.T) {
	t.Parallel()
	page := parsed(t, foreign(`{"properties": {"a\u0060<b>": {"type": "\u001b[1m\n#", "format": "<i>|"}}}`, "{}")).Markdown()
	if want := "| a\\`\\<b> | \\[1m # (\\<i>\\|) |"; !strings.Contains(page, want) {
		t.Errorf("no %s in %s", want, page)
	}
	for name, want := range map[string]string{
		"order_paid-2.v1": "order_paid-2.v1", "__a__": `\_\_a\_\_`, " # a": `\# a`, "1. ~a~ &lt;": `1\. \~a\~ \&lt;`, "http://a": `http:\//a`,
	} {
		if got := escape(name); got != want {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}
}
