package sink

import (
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// The members that web frameworks and RFC 9457 use, in order of preference.
var (
	messageMembers = []string{
		"message", "error", "errors", "detail", "title",
		"msg", "errorMessage", "errorDescription", "defaultMessage", "issues", "violations",
	}
	codeMembers     = []string{"error", "errors", "detail", "reason", "code", "errorCode"}
	locationMembers = []string{"loc", "path", "param", "field"}
)

// jsonStart matches the start of an object or array, but not text such as "[error] no account".
var jsonStart = regexp.MustCompile(`^\s*[\[{][\s\[\]{},]*"`)

// jsonReason returns the part of a JSON body that an error may quote. That is the first of:
//
//  1. the message, from [messageMembers]
//  2. the messages for single fields, from "errors"
//  3. the error's code, from [codeMembers]
//  4. the names of the members of "errors", or else of the outermost members
//
// Other values are never quoted, because receivers echo the payload in them. The rule also holds
// for JSON that is cut off or becomes invalid.
func jsonReason(body []byte) (reason string, isJSON bool) {
	if !jsonStart.Match(body) && !json.Valid(body) {
		return "", false
	}
	// The added quote ends a message that is cut off.
	decoder := json.NewDecoder(strings.NewReader(string(body) + `"`))
	decoder.UseNumber()
	value, _ := decodePrefix(decoder) // The part before an error is enough.
	if value == nil {
		return "", false
	}
	return cmp.Or(jsonMessage(value), fieldErrors(value), errorCode(value), memberNames(value)), true
}

// decodePrefix decodes the next value. With an error, it returns the part before that error.
func decodePrefix(decoder *json.Decoder) (any, error) {
	value, err := decoder.Token()
	opening, ok := value.(json.Delim)
	if !ok {
		return value, err
	}
	var elements []any // In an object, names and values alternate.
	for err == nil && decoder.More() {
		value, err = decodePrefix(decoder)
		elements = append(elements, value)
	}
	if err == nil {
		_, err = decoder.Token() // the closing bracket
	}
	if opening == '[' {
		return elements, err
	}
	object := map[string]any{}
	for i := 1; i < len(elements); i += 2 {
		object[scalar(elements[i-1])] = elements[i]
	}
	return object, err
}

// jsonMessage returns the error message in a decoded JSON value, or "". It joins the messages of an
// array, each after its location.
func jsonMessage(value any) string {
	switch value := value.(type) {
	case string:
		return value
	case []any:
		var list []string
		for _, element := range value {
			if text := jsonMessage(element); text != "" {
				location := firstOf(element, locationMembers, dottedPath)
				list = append(list, joinNonEmpty(": ", location, text))
			}
		}
		return strings.Join(list, "; ")
	case map[string]any:
		return firstOf(value, messageMembers, jsonMessage)
	}
	return ""
}

// fieldErrors formats a value such as {"errors": {"name": ["is too long"]}}. It skips plain
// strings, because {"errors": {"field": "name", "value": "Jane"}} is common too.
func fieldErrors(value any) string {
	fields, _ := member(value, "errors").(map[string]any)
	var list []string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		_, isString := fields[name].(string)
		if text := jsonMessage(fields[name]); text != "" && !isString {
			list = append(list, name+": "+text)
		}
	}
	return strings.Join(list, "; ")
}

// errorCode returns the code of the first error in value, or "".
func errorCode(value any) string {
	switch value := value.(type) {
	case []any:
		if len(value) > 0 {
			return firstOf(value[0], codeMembers, errorCode)
		}
	case map[string]any:
		return firstOf(value, codeMembers, errorCode)
	}
	return scalar(value)
}

// memberNames lists the members of an object, or of its "errors". It returns "" for other values.
func memberNames(value any) string {
	object, ok := member(value, "errors").(map[string]any)
	if !ok {
		object, _ = value.(map[string]any)
	}
	if len(object) == 0 {
		return ""
	}
	names := slices.Sorted(maps.Keys(object))
	return "JSON without a message (members: " + strings.Join(names, ", ") + ")"
}

// dottedPath formats a field's name, or a path such as ["items", 0].
func dottedPath(value any) string {
	path := []string{scalar(value)}
	steps, _ := value.([]any)
	for _, step := range steps {
		path = append(path, scalar(step))
	}
	return joinNonEmpty(".", path...)
}

// firstOf formats the named members of value, and returns the first text that is not empty.
func firstOf(value any, names []string, format func(any) string) string {
	for _, name := range names {
		if text := format(member(value, name)); text != "" {
			return text
		}
	}
	return ""
}

// member returns a member of value, or nil. It accepts error_code and ErrorCode for errorCode.
func member(value any, name string) any {
	object, _ := value.(map[string]any)
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if strings.EqualFold(strings.ReplaceAll(key, "_", ""), name) {
			return object[key]
		}
	}
	return nil
}

// scalar returns the text of a string or number, and "" for any other value.
func scalar(value any) string {
	if number, ok := value.(json.Number); ok {
		return number.String()
	}
	text, _ := value.(string)
	return text
}

func joinNonEmpty(separator string, texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), separator)
}
