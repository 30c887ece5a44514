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
	"github.com/outbox/outbox/internal/lib/sanitise"
)

const jsonType = "application/json"

// textFormats are the subtypes and suffixes that identify a textual media type outside text/*.
var textFormats = []string{"xml", "yaml", "toml", "csv", "ndjson", "jsonl", "javascript", "graphql", "sql", "jwt", "text", "www-form-urlencoded"}

// takeData removes the members data and data_base64 of a structured event, and returns the data.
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
	decoded, ok := decodeBase64(encoded)
	if !ok {
		return nil, false, errors.New("data_base64 is not a string in base64")
	}
	return appendBase64(nil, decoded), true, nil
}

// misplacedData returns an error if an event without data seems to carry it under another name. A
// member is suspect if its name resembles "data", or if it is an object or an array, which an
// attribute cannot be.
func (a attributes) misplacedData() error {
	for _, name := range slices.Sorted(maps.Keys(a)) {
		likeData := slices.Contains([]string{"data", "data_base64", "database64", "payload"}, strings.ToLower(name))
		if !isNested(a[name]) && (!likeData || isNull(a[name])) {
			continue
		}
		shown := sanitise.FieldName(name)
		if !likeData && (a["id"] == nil || a["type"] == nil) { // The body could be a map of data.
			shown = sanitise.Hidden
		}
		return fmt.Errorf(`the CloudEvent has %q, but neither "data" nor "data_base64"`, shown)
	}
	return nil
}

// appendBase64 appends bytes as a JSON string in base64.
func appendBase64(dst, data []byte) []byte {
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), data), '"')
}

// decodeBase64 decodes a JSON string in base64. Its padding is optional.
func decodeBase64(value json.RawMessage) (_ []byte, ok bool) {
	if !bytes.HasPrefix(value, []byte(`"`)) {
		return nil, false
	}
	decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(textOf(value), "=\r\n"))
	return decoded, err == nil
}

// bodyAsJSON converts the body of a binary-mode message to JSON. Text becomes a string, and binary
// data becomes a string in base64. The media type decides which applies, so that binary data that
// happens to be valid UTF-8 is not mistaken for text.
func bodyAsJSON(contentType string, body []byte) (data json.RawMessage, binary bool, err error) {
	mediaType, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	mediaType = strings.TrimSpace(mediaType)
	format := strings.TrimPrefix(mediaType[strings.LastIndexAny(mediaType, "/+")+1:], "x-")
	// See the CloudEvents JSON format, section 3.1.1.
	isJSON := strings.HasSuffix(mediaType, "/json") || strings.HasSuffix(mediaType, "+json")
	if len(body) == 0 || isJSON && len(bytes.Trim(body, " \t\r\n")) == 0 {
		return json.RawMessage("null"), false, nil
	}

	// Without a media type, try JSON, but only in UTF-8: binary data can look like UTF-16.
	if isJSON || mediaType == "" && utf8.Valid(body) {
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
	isText := mediaType == "" || charset != "" || strings.HasPrefix(mediaType, "text/") || slices.Contains(textFormats, format)
	if isText && readsAsUTF8(body, charset) && bytes.IndexByte(body, 0) < 0 {
		return appendString(nil, string(body)), false, nil
	}
	return appendBase64(nil, body), true, nil
}

// readsAsUTF8 reports whether text, encoded in charset, can be read as UTF-8 without conversion.
func readsAsUTF8(text []byte, charset string) bool {
	if charset == "" || charset == "utf-8" || charset == "utf8" {
		return utf8.Valid(text)
	}
	extendsASCII := slices.ContainsFunc([]string{"us-ascii", "ascii", "iso-8859-", "latin", "windows-125"},
		func(family string) bool { return strings.HasPrefix(charset, family) })
	return extendsASCII && !slices.ContainsFunc(text, func(c byte) bool { return c >= utf8.RuneSelf })
}

// readJSON converts body to UTF-8, and returns an error with the position if it is not valid JSON.
func readJSON(body []byte) ([]byte, error) {
	text, err := input.Decode(body)
	if err != nil {
		return nil, err
	}
	return text, input.CheckJSON(text)
}
