package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// maxDepth limits the nesting of the JSON, and that of schemas through $ref.
	maxDepth = 200
	// maxExpanded limits the bytes of all values and their paths, with each $ref written out. Thirty
	// schemas that each name the next one twice have a billion fields.
	maxExpanded = 128 << 20
)

// reader follows references, keeps the limits, and collects the problems of one document. The
// argument "at" of its methods is the place of a value, for messages.
type reader struct {
	root        object
	contentType string
	event       string // the current one; each sentence about a field repeats it

	open     []reference // the references that lead to the current value
	depth    int
	expanded int

	unread []string
	err    error // the first one
}

// reference is a $ref, and the place where it stands.
type reference struct{ pointer, at string }

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
}

// skip notes a part that the reader does not understand.
func (r *reader) skip(at, format string, args ...any) {
	if why := fmt.Sprintf(format, args...); r.count(at, 1, len(why)) {
		r.unread = append(r.unread, at+": "+why)
	}
}

// count counts values and their bytes towards the limits, and reports whether reading can go on.
func (r *reader) count(at string, values, bytes int) bool {
	const overhead = 64
	r.expanded += values*(overhead+len(r.event)+len(at)) + bytes
	switch {
	case r.expanded > maxExpanded:
		r.fail("with each $ref and path written out, it is larger than the limit of %d MiB", maxExpanded>>20)
	case r.depth > maxDepth:
		r.fail("%.200q is nested deeper than the limit of %d levels", at, maxDepth)
	}
	return r.err == nil
}

// expect returns a value of one JSON type. Null is the same as a missing value.
func expect[T any](r *reader, at string, value any, want string) (none T) {
	typed, ok := value.(T)
	if !ok && value != nil {
		r.fail("%.200q is not %s", at, want)
	}
	switch value := value.(type) {
	case string:
		r.count(at, 0, len(value))
	case []any:
		r.count(at, len(value), 0)
	case object:
		for name := range value {
			if !r.count(at, 1, len(name)) {
				break
			}
		}
	}
	if r.err != nil {
		return none
	}
	return typed
}

func (r *reader) text(at string, value any) string { return expect[string](r, at, value, "a string") }

func (r *reader) list(at string, value any) []any { return expect[[]any](r, at, value, "an array") }

func (r *reader) texts(at string, value any) []string {
	if value == nil {
		return nil
	}
	texts := []string{}
	for _, element := range r.list(at, value) {
		texts = append(texts, r.text(at, element))
	}
	return texts
}

// follow calls read with the target of a $ref. If the $ref is inside its own target, follow returns
// the way from there instead.
func (r *reader) follow(at string, ref any, read func(target any)) (circle string) {
	pointer := r.text(at+"/$ref", ref)
	outer := slices.IndexFunc(r.open, func(o reference) bool { return o.pointer == pointer })
	switch target := r.root.find(pointer); {
	case !strings.HasPrefix(pointer, "#"):
		r.skip(at, "$ref %q is in another file: bundle the files into one", pointer)
	case target == nil:
		r.skip(at, "$ref %q names nothing in this file", pointer)
	case outer >= 0 && r.open[outer].at == at:
		r.skip(at, "$ref %q leads only to itself", pointer)
	case outer >= 0:
		return strings.TrimPrefix(at, r.open[outer].at)
	default:
		r.open = append(r.open, reference{pointer, at})
		r.depth++
		read(target)
		r.depth--
		r.open = r.open[:len(r.open)-1]
	}
	return ""
}

// resolved returns an object, or the target of its $ref with the members that stand beside that. It
// returns nil if there is no target.
func (r *reader) resolved(at string, value any) (all object) {
	own := expect[object](r, at, value, "an object")
	if own["$ref"] == nil {
		return own
	}
	r.follow(at, own["$ref"], func(target any) { all = maps.Clone(r.resolved(at, target)) })
	if all != nil {
		maps.Copy(all, own)
		delete(all, "$ref")
	}
	return all
}
