package kafka

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/values"
	"github.com/outbox/outbox/sink"
)

// The options of [routerForm].
var (
	keyConverter   = sink.Option{Name: "key-converter", Default: "none", Help: "write keys as Debezium does: string, json or json-with-schema"}
	valueConverter = sink.Option{Name: "value-converter", Default: "none", Help: "write bodies as Debezium does: string, json or json-with-schema"}
	keyColumn      = sink.Option{Name: "key-column", Help: "the type of Debezium's column aggregateid, such as uuid or varchar-not-null"}
	valueColumn    = sink.Option{Name: "value-column", Help: "the type of Debezium's column payload, such as jsonb or text-not-null"}
)

// columnType is how Debezium describes a PostgreSQL type to Kafka Connect. The zero value is text.
type columnType struct {
	bits int    // the size of an integer, or 0 for a string
	name string // the name of the schema, if it has one
}

var columnTypes = map[string]columnType{
	"uuid":     {name: "io.debezium.data.Uuid"},
	"json":     {name: "io.debezium.data.Json"},
	"jsonb":    {name: "io.debezium.data.Json"},
	"smallint": {bits: 16},
	"integer":  {bits: 32},
	"bigint":   {bits: 64},
}

// routerForm gives records the key and the value that Debezium's outbox event router would write.
// The zero value changes nothing.
type routerForm struct{ key, value *converter }

// converter serialises one column, as Kafka Connect's StringConverter or JsonConverter does.
type converter struct {
	json, schema bool
	column       columnType
	notNull      bool
}

func parseRouterForm(a *sink.Address) (routerForm, error) {
	key, keyErr := parseConverter(a, keyConverter.Name, keyColumn.Name, "varchar", "text", "char", "uuid", "smallint", "integer", "bigint")
	value, valueErr := parseConverter(a, valueConverter.Name, valueColumn.Name, "jsonb", "json", "varchar", "text")
	if value != nil && values.Word(a.Text("format")) == "structured" {
		valueErr = errors.New("the options value-converter and format=structured both set the body: leave one out")
	}
	return routerForm{key, value}, errors.Join(keyErr, valueErr)
}

// parseConverter returns nil if the address names no converter.
func parseConverter(a *sink.Address, option, columnOption string, types ...string) (*converter, error) {
	kind := a.Choice(option, "none", "string", "json", "json-with-schema")
	column := strings.ToLower(a.Text(columnOption))
	if kind == "none" {
		if column != "" {
			return nil, fmt.Errorf("option %s has no effect without %s", columnOption, option)
		}
		return nil, nil
	}
	typeName, notNull := strings.CutSuffix(column, "-not-null")
	schema := kind == "json-with-schema"
	c := &converter{json: kind == "json" || schema, schema: schema, column: columnTypes[typeName], notNull: notNull}
	// A column has no default, because a wrong guess would move aggregates to other partitions.
	if (c.json || column != "") && !slices.Contains(types, typeName) {
		return nil, fmt.Errorf("option %s must name the column's type in Debezium's table: one of %s, followed by -not-null if it is NOT NULL",
			columnOption, strings.Join(types, ", "))
	}
	return c, nil
}

// apply rewrites r, which is the record of e.
func (f routerForm) apply(r *kgo.Record, e *event.Event) {
	if f.key != nil {
		r.Key = f.key.encode([]byte(publishedKey(e)))
	}
	if f.value == nil || e.Metadata.Binary && !f.value.json {
		return
	}

	// Data that is a JSON string holds the column's exact text, which jsonb would have reformatted.
	payload := []byte(e.Data)
	contentType := "application/json"
	if bytes.HasPrefix(payload, []byte(`"`)) {
		var text string
		_ = json.Unmarshal(payload, &text) // data is valid JSON
		payload = []byte(text)
		if !f.value.json && !json.Valid(payload) {
			contentType = "text/plain"
		}
	} else if string(payload) == "null" && !f.value.notNull {
		payload = nil
	}
	r.Value = f.value.encode(payload)
	for i, h := range r.Headers {
		if h.Key == "content-type" {
			r.Headers[i].Value = []byte(contentType)
		}
	}
}

// publishedKey is like [event.Event.AggregateKey], but also keeps an empty key, and the capitals of
// a UUID.
func publishedKey(e *event.Event) string {
	if event.AggregateID(e.AggregateType, e.Metadata.AggregateKey) == e.AggregateID {
		return e.Metadata.AggregateKey
	}
	return e.AggregateKey()
}

// encode serialises a column's text. nil stands for NULL.
func (c *converter) encode(text []byte) []byte {
	if !c.json {
		return text
	}
	// A key that the column could not hold is sent as a string, so that the JSON stays valid.
	isNumber := c.column.holdsInteger(text)
	out := make([]byte, 0, 128+len(text)*5/4)
	if c.schema {
		out = c.appendSchema(out, isNumber)
	}
	switch {
	case text == nil:
		out = append(out, "null"...)
	case isNumber:
		out = append(out, text...)
	default:
		out = appendJacksonString(out, text)
	}
	if c.schema {
		out = append(out, '}')
	}
	return out
}

func (t columnType) holdsInteger(text []byte) bool {
	if t.bits == 0 {
		return false
	}
	n, err := strconv.ParseInt(string(text), 10, t.bits)
	return err == nil && strconv.FormatInt(n, 10) == string(text)
}

// appendSchema appends JsonConverter's envelope, up to the value of its payload.
func (c *converter) appendSchema(out []byte, isNumber bool) []byte {
	typeName := "string"
	if isNumber {
		typeName = "int" + strconv.Itoa(c.column.bits)
	}
	out = fmt.Appendf(out, `{"schema":{"type":"%s","optional":%t`, typeName, !c.notNull)
	if c.column.name != "" {
		out = fmt.Appendf(out, `,"name":"%s","version":1`, c.column.name)
	}
	return append(out, `},"payload":`...)
}

// appendJacksonString quotes text as Jackson, Connect's JSON library, does. Unlike encoding/json,
// it writes hexadecimal digits in capitals, escapes emoji, and leaves U+2028 and U+2029 alone.
func appendJacksonString(out, text []byte) []byte {
	out = append(out, '"')
	for _, r := range string(text) {
		switch {
		case r == '"' || r == '\\':
			out = append(out, '\\', byte(r))
		case r >= '\b' && r <= '\r' && r != '\v':
			out = append(out, '\\', "btnvfr"[r-'\b'])
		case r < ' ':
			out = fmt.Appendf(out, `\u%04X`, r)
		case utf16.RuneLen(r) == 2:
			high, low := utf16.EncodeRune(r)
			out = fmt.Appendf(out, `\u%04X\u%04X`, high, low)
		default:
			out = utf8.AppendRune(out, r)
		}
	}
	return append(out, '"')
}
