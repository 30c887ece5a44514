package eventdata

import (
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/sanitise"
)

// maxSteps limits a path in an error, because data of a recursive type can have any depth.
const maxSteps = 16

// path leads from a value outwards to the whole data.
type path []step

// step is a field's key, [sanitise.Hidden] for the key of a map, or else an index in an array.
type step struct {
	key   string
	index int
}

// String returns the path from the outside in, such as "lines[2].prices.*.amount".
func (p path) String() string {
	if len(p) == 0 {
		return "the data"
	}
	var text strings.Builder
	if len(p) > maxSteps {
		text.WriteString("…")
		p = p[:maxSteps]
	}
	for _, s := range slices.Backward(p) {
		if s.key == "" {
			fmt.Fprintf(&text, "[%d]", s.index)
		} else {
			text.WriteString("." + s.key)
		}
	}
	return strings.TrimPrefix(text.String(), ".")
}

// elements yields the values that encoding/json decodes into the elements of a collection.
func (s *shape) elements(collection []byte) iter.Seq2[step, []byte] {
	return func(yield func(step, []byte) bool) {
		if s.t.Kind() == reflect.Map {
			for _, value := range jsonscan.Members(collection) {
				if !yield(step{key: sanitise.Hidden}, value) {
					return
				}
			}
			return
		}
		for i, value := range jsonscan.Elements(collection) {
			if s.t.Kind() == reflect.Array && i == s.t.Len() || !yield(step{index: i}, value) {
				return
			}
		}
	}
}
