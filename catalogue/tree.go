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

// maxValues bounds the memory of a tree: an object of 7 bytes takes over 300 as a map.
const maxValues = 1_000_000

// tokens reads JSON, and counts its values.
type tokens struct {
	*json.Decoder
	values int
}

// readTree reads the next value of valid JSON. It refuses an object that has a name twice, as after
// a bad merge: encoding/json would keep the last value.
func readTree(from *tokens) (any, error) {
	from.values++
	if from.values > maxValues {
		return nil, fmt.Errorf("it has more values than the limit of %s", words.Count(maxValues))
	}
	token, err := from.Token()
	switch token {
	case json.Delim('['):
		var list []any
		for from.More() {
			value, err := readTree(from)
			if err != nil {
				return nil, err
			}
			list = append(list, value)
		}
		_, err = from.Token()
		return list, err
	case json.Delim('{'):
		o := object{}
		for from.More() {
			token, _ := from.Token() // the JSON is valid
			name, _ := token.(string)
			if _, twice := o[name]; twice {
				return nil, fmt.Errorf("at byte %d: an object has the name %.100q twice", from.InputOffset(), name)
			}
			o[name], err = readTree(from)
			if err != nil {
				return nil, err
			}
		}
		_, err = from.Token()
		return o, err
	}
	return token, err
}

// sorted returns the members by name.
func (o object) sorted() iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		for _, name := range slices.Sorted(maps.Keys(o)) {
			if !yield(name, o[name]) {
				return
			}
		}
	}
}

// get returns the value of a keyword, in any case.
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
