package catalogue

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/outbox/outbox/internal/lib/words"
)

// object is a JSON object. Its values are objects, []any, strings, json.Number, bools and nil.
type object map[string]any

// maxValues limits the memory of a parsed document. A JSON object of 7 bytes takes over 300 bytes
// as a map.
const maxValues = 1_000_000

// countingDecoder is a JSON decoder with a count of the values read, to enforce maxValues.
type countingDecoder struct {
	*json.Decoder
	values int
}

// readTree decodes the next value, which must be valid JSON. It rejects duplicate names in an
// object, such as a bad merge leaves behind. encoding/json would silently keep the last value.
func readTree(decoder *countingDecoder) (any, error) {
	decoder.values++
	if decoder.values > maxValues {
		return nil, fmt.Errorf("it has more values than the limit of %s", words.Count(maxValues))
	}
	token, err := decoder.Token()
	switch token {
	case json.Delim('['):
		var list []any
		for decoder.More() {
			value, err := readTree(decoder)
			if err != nil {
				return nil, err
			}
			list = append(list, value)
		}
		_, err = decoder.Token()
		return list, err
	case json.Delim('{'):
		o := object{}
		for decoder.More() {
			token, _ := decoder.Token() // the JSON is valid
			name, _ := token.(string)
			if _, twice := o[name]; twice {
				return nil, fmt.Errorf("at byte %d: an object has the name %.100q twice", decoder.InputOffset(), name)
			}
			o[name], err = readTree(decoder)
			if err != nil {
				return nil, err
			}
		}
		_, err = decoder.Token()
		return o, err
	}
	return token, err
}

// sorted iterates over the members in the order of their names.
func (o object) sorted() iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		for _, name := range slices.Sorted(maps.Keys(o)) {
			if !yield(name, o[name]) {
				return
			}
		}
	}
}

// get returns the value of a keyword, ignoring case, or nil.
func (o object) get(keyword string) any {
	for name, value := range o.sorted() {
		if strings.EqualFold(name, keyword) {
			return value
		}
	}
	return nil
}

var pointerEscapes = strings.NewReplacer("~1", "/", "~0", "~")

// find returns the value that a JSON Pointer such as #/a/0 names (RFC 6901, section 6), or nil.
func (o object) find(pointer string) any {
	if decoded, err := url.PathUnescape(pointer); err == nil {
		pointer = decoded
	}
	path, inside := strings.CutPrefix(pointer, "#/")
	if !inside {
		return nil
	}
	var value any = o
	for step := range strings.SplitSeq(path, "/") {
		list, _ := value.([]any)
		parent, _ := value.(object)
		if i, err := strconv.Atoi(step); err == nil && 0 <= i && i < len(list) {
			value = list[i]
		} else {
			value = parent[pointerEscapes.Replace(step)]
		}
	}
	return value
}
