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

// elements yields a step to each value that encoding/json decodes into an element of the collection
// that comes next in data. The loop's body may consume that value.
func (s *shape) elements(data *jsonscan.Scanner) iter.Seq[step] {
	return func(yield func(step) bool) {
		if s.t.Kind() == reflect.Map {
			for range data.Names() {
				if !yield(step{key: sanitise.Hidden}) {
					return
				}
			}
			return
		}
		for i := range data.Indexes() {
			isSurplus := s.t.Kind() == reflect.Array && i >= s.t.Len()
			if !isSurplus && !yield(step{index: i}) {
				return
			}
		}
	}
}
