package cloudevent

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"mime"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/outbox/outbox/internal/lib/input"
)

const jsonType = "application/json"

// textFormats are the subtypes and suffixes of media types that are text outside of text/*.
var textFormats = []string{"xml", "yaml", "toml", "csv", "ndjson", "jsonl", "javascript", "graphql", "sql", "jwt", "text", "www-form-urlencoded"}

// takeData removes the data from the members of an event in the structured mode.
func (a attributes) takeData() (data json.RawMessage, binary bool, err error) {
	data = a["data"]
	encoded := a["data_base64"]
	delete(a, "data")
	delete(a, "data_base64")
	switch {
	case isNull(encoded) && data == nil:
		return json.RawMessage("null"), false, a.misplacedData()
	case isNull(encoded):
		return data, false, nil
	case !isNull(data):
		return nil, false, errors.New("the CloudEvent has both data and data_base64")
	}
	decoded, ok := bytesOf(encoded)
	if !ok {
		return nil, false, errors.New("data_base64 is not a string in base64")
	}
	return appendBytes(nil, decoded), true, nil
}

// misplacedData returns an error if an event without data seems to have it under another name. An
// attribute cannot be an object or an array.
func (a attributes) misplacedData() error {
	for _, name := range slices.Sorted(maps.Keys(a)) {
		likeData := slices.Contains([]string{"data", "data_base64", "database64", "payload"}, strings.ToLower(name))
		if isNested(a[name]) || likeData && !isNull(a[name]) {
			return fmt.Errorf(`the CloudEvent has %.100q, but neither "data" nor "data_base64"`, name)
		}
	}
	return nil
}

// appendBytes appends bytes as a JSON string in base64.
func appendBytes(dst, data []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), data), '"')
}

// bytesOf decodes a JSON string in base64. Its padding is optional.
func bytesOf(value json.RawMessage) (_ []byte, ok bool) {
	if !bytes.HasPrefix(value, []byte(`"`)) {
		return nil, false
	}
	decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(textOf(value), "=\r\n"))
	return decoded, err == nil
}

// dataOf returns the body of a message in the binary mode as JSON. Text becomes a string, and bytes
// become a string in base64. The media type decides, so that bytes are never text by chance.
func dataOf(contentType string, body []byte) (data json.RawMessage, binary bool, err error) {
	kind, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	kind = strings.TrimSpace(kind)
	format := strings.TrimPrefix(kind[strings.LastIndexAny(kind, "/+")+1:], "x-")
	isJSON := strings.HasSuffix(kind, "/json") || strings.HasSuffix(kind, "+json") // JSON format, 3.1.1
	if len(body) == 0 || isJSON && len(bytes.Trim(body, " \t\r\n")) == 0 {
		return json.RawMessage("null"), false, nil
	}
	if isJSON || kind == "" && !input.IsUTF16(body) { // other bytes can look like UTF-16
		data, err = readJSON(body)
		if err == nil {
			return data, false, nil
		}
		if isJSON {
			return nil, false, fmt.Errorf("the body is not JSON: %w", err)
		}
	}
	_, parameters, _ := mime.ParseMediaType(contentType)
	charset := strings.ToLower(parameters["charset"])
	isText := kind == "" || charset != "" || strings.HasPrefix(kind, "text/") || slices.Contains(textFormats, format)
	if isText && readsAsUTF8(body, charset) && bytes.IndexByte(body, 0) < 0 {
		return appendString(nil, string(body)), false, nil
	}
	return appendBytes(nil, body), true, nil
}

// readsAsUTF8 reports whether a text in a charset means the same in UTF-8.
func readsAsUTF8(text []byte, charset string) bool {
	if charset == "" || charset == "utf-8" || charset == "utf8" {
		return utf8.Valid(text)
	}
	extendsASCII := slices.ContainsFunc([]string{"us-ascii", "ascii", "iso-8859-", "latin", "windows-125"},
		func(family string) bool { return strings.HasPrefix(charset, family) })
	return extendsASCII && !slices.ContainsFunc(text, func(c byte) bool { return c >= utf8.RuneSelf })
}

// readJSON returns a body as JSON in UTF-8, or says why and where the body is not JSON.
func readJSON(body []byte) ([]byte, error) {
	text, err := input.Decode(body)
	if err != nil {
		return nil, err
	}
	return text, input.CheckJSON(text)
}
