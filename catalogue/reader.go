package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

const (
	// maxDepth limits the nesting of the JSON, and of schemas after each $ref is expanded.
	maxDepth = 200
	// maxExpanded limits the size in bytes of all values and their paths after each $ref is
	// expanded. A small file can explode: thirty schemas that each refer twice to the next expand
	// to a billion fields.
	maxExpanded = 128 << 20
)

// reader converts the JSON tree of one document to channels, messages and schemas. It follows
// references, enforces the limits, and collects problems. The parameter at of its methods is the
// path of the current value, for error messages.
type reader struct {
	root        object
	contentType string
	// event is the name of the current event type. It counts towards maxExpanded for each value,
	// because every finding about a field repeats it.
	event string

	refStack []reference // the references that lead to the current value
	depth    int
	expanded int // the bytes counted towards maxExpanded

	skipped []string // the parts that the reader did not understand
	err     error    // the first fatal error
}

// reference is the target of a $ref, and the path at which the $ref occurs.
type reference struct{ pointer, at string }

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
}

// skip records a part that the reader does not understand.
func (r *reader) skip(at, format string, args ...any) {
	reason := fmt.Sprintf(format, args...)
	if ok := r.charge(at, 1, len(reason)); ok {
		r.skipped = append(r.skipped, at+": "+reason)
	}
}

// charge counts values and their bytes towards the limits, and reports whether reading can
// continue.
func (r *reader) charge(at string, values, bytes int) bool {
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

// expect returns value as a T, and charges its size. If value has another type, the reader fails
// with an error that describes T as want. expect returns the zero T for null, and once the reader
// has failed.
func expect[T any](r *reader, at string, value any, want string) (none T) {
	typed, ok := value.(T)
	if !ok && value != nil {
		r.fail("%.200q is not %s", at, want)
	}
	switch value := value.(type) {
	case string:
		r.charge(at, 0, len(value))
	case []any:
		r.charge(at, len(value), 0)
	case object:
		for name := range value {
			if ok := r.charge(at, 1, len(name)); !ok {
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

// follow calls read with the target of a $ref. For a recursive $ref it does not call read, and
// returns the path from the enclosing use of the same $ref to this one.
func (r *reader) follow(at string, ref any, read func(target any)) (cycle string) {
	pointer := r.text(at+"/$ref", ref)
	outer := slices.IndexFunc(r.refStack, func(o reference) bool { return o.pointer == pointer })
	switch target := r.root.find(pointer); {
	case !strings.HasPrefix(pointer, "#"):
		r.skip(at, "$ref %q is in another file: bundle the files into one", pointer)
	case target == nil:
		r.skip(at, "$ref %q names nothing in this file", pointer)
	case outer >= 0 && r.refStack[outer].at == at:
		r.skip(at, "$ref %q leads only to itself", pointer)
	case outer >= 0:
		return strings.TrimPrefix(at, r.refStack[outer].at)
	default:
		r.refStack = append(r.refStack, reference{pointer, at})
		r.depth++
		read(target)
		r.depth--
		r.refStack = r.refStack[:len(r.refStack)-1]
	}
	return ""
}

// resolved returns value as an object. If it has a $ref, the result is the target, overlaid with
// the members next to the $ref. The result is nil if the $ref cannot be followed.
func (r *reader) resolved(at string, value any) (merged object) {
	members := expect[object](r, at, value, "an object")
	if members["$ref"] == nil {
		return members
	}
	r.follow(at, members["$ref"], func(target any) { merged = maps.Clone(r.resolved(at, target)) })
	if merged != nil {
		maps.Copy(merged, members)
		delete(merged, "$ref")
	}
	return merged
}
