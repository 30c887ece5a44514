package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Changes is the result of [Check]. Each element describes one difference in a sentence.
type Changes struct {
	// Breaks lists the changes after which a subscriber cannot read the events.
	Breaks []string

	// Notes lists the changes that are safe with some care, such as the right order of deployment.
	Notes []string

	// Unknown lists the parts that could not be parsed, and the changes that Check cannot judge.
	// They may break a subscriber. Treat them as a failure, like Breaks.
	Unknown []string
}

// Check compares two revisions of a service's catalogue for backward compatibility. It assumes that
// subscribers, in any language, still use the old definitions, and that they ignore new fields and
// new event types. An object that loses one field and gains another counts as a rename, which is a
// breaking change.
//
// A type with its own marshaler, such as pgtype.Int8, can hide the form of its JSON. Unless its
// zero value encodes as a string, a number or a boolean, the file records the Go type's name,
// without its package, as x-outbox-type. Check compares these names if both files have them. If
// they differ, the result is unknown, or a note in a version that only a lift reads. [Test] accepts
// a file without any such names, and OUTBOX_UPDATE=1 adds them.
//
// In files that other tools wrote, Check follows allOf, and $ref within the same file. It does not
// compare operations or servers. If a schema has "additionalProperties": false, adding a field is a
// breaking change. The result is unknown in these cases:
//
//   - A $ref points to another file.
//   - Something changes under a keyword that Check does not interpret, such as enum, oneOf or
//     headers. The output of "outbox catalogue -o asyncapi" omits such keywords.
//   - An object that has rules such as patternProperties gains a field.
func Check(before, after *Document) Changes {
	var c Changes
	for _, part := range before.skipped {
		c.addUnknown("in the old file, %s", part)
	}
	for _, part := range after.skipped {
		c.addUnknown("in the new file, %s", part)
	}

	byNameAndAggregate := make(map[[2]string]*event)
	byName := make(map[string]*event)
	for _, e := range slices.Backward(after.events()) {
		if e.newestDefined() != nil {
			byNameAndAggregate[[2]string{e.name, e.aggregate}] = e
			byName[e.name] = e
		}
	}

	for _, e := range before.events() {
		same := byNameAndAggregate[[2]string{e.name, e.aggregate}]
		moved := byName[e.name]
		switch {
		case e.newestDefined() == nil:
		case same != nil:
			c.compareVersions(e, same)
		case moved != nil:
			c.addBreak("%s was about %s, and is about %.2048s: brokers can get it under another topic", e.name, e.aggregate, moved.aggregate)
		default:
			c.addBreak("%s is gone: its subscribers would no longer receive it", e.name)
		}
	}
	return c
}

func (c *Changes) addBreak(format string, args ...any) {
	c.Breaks = append(c.Breaks, fmt.Sprintf(format, args...))
}

func (c *Changes) addNote(format string, args ...any) {
	c.Notes = append(c.Notes, fmt.Sprintf(format, args...))
}

func (c *Changes) addUnknown(format string, args ...any) {
	c.Unknown = append(c.Unknown, fmt.Sprintf(format, args...))
}

// compareVersions compares two revisions of an event type. The service publishes only the newest
// version of an event type, and lifts (converts) stored events of older versions to it.
func (c *Changes) compareVersions(before, after *event) {
	oldVersion := before.newestDefined().Version
	newVersion := after.newestDefined().Version
	switch {
	case newVersion < oldVersion:
		c.addBreak("%s went back from version %d to %d: nothing could read the stored events of version %d", before.name, oldVersion, newVersion, oldVersion)
	case newVersion > oldVersion && after.version(oldVersion) == nil:
		c.addBreak("%s has version %d, and nothing lifts version %d: undelivered events of that version would fail. Add outbox.LiftFrom(%d, …)", before.name, newVersion, oldVersion, oldVersion)
	case newVersion > oldVersion:
		c.addNote("%s has version %d: deploy its subscribers before its publishers. Those that know only version %d retry the new events, and eventually give up", before.name, newVersion, oldVersion)
	}

	for _, old := range before.versions {
		current := after.version(old.Version)
		switch {
		case old.Payload == nil:
		case current != nil && old.Version == newVersion:
			c.comparePublished(fmt.Sprintf("%s, version %d", before.name, newVersion), field{schema: old.Payload}, field{schema: current.Payload})
		case current != nil:
			c.compareLifted(fmt.Sprintf("%s, version %d", before.name, old.Version), field{schema: old.Payload}, field{schema: current.Payload})
		case old.Version < oldVersion:
			c.addNote("%s no longer lifts version %d: make sure that no event of it is left, also in archives", before.name, old.Version)
		}
	}
}

// comparePublished compares the schemas of a version that is still published. Old subscribers read
// new events, and new subscribers read stored ones, so a type may neither widen nor narrow.
func (c *Changes) comparePublished(event string, old, current field) {
	switch {
	case current.schema == nil && old.optional:
		c.addNote("%s: %s is gone. It could be missing before", event, old)
	case current.schema == nil:
		c.addBreak("%s: %s is gone", event, old)
	case current.kind() != old.kind():
		c.addBreak("%s: %s was %s, and is %s", event, old, old.kind(), current.kind())
	default:
		if current.optional && !old.optional {
			c.addBreak("%s: %s can be missing now", event, old)
		}
		if current.canBeNull() && !old.canBeNull() {
			c.addBreak("%s: %s can be null now", event, old)
		}
		if goTypesDiffer(old.schema, current.schema) {
			c.addUnknown("%s: the Go type of %s was %s, and is %s: add a version, unless both write the same JSON", event, old, old.goType(), current.goType())
		}
		c.compareRules(event, old, current)
		c.checkExtraFields(event, old, current)
		c.checkRenames(event, old, current)
		for _, name := range old.names() {
			c.comparePublished(event, old.member(name), current.member(name))
		}
		for i, element := range old.elements() {
			if element.schema != nil {
				c.comparePublished(event, element, current.elements()[i])
			}
		}
	}
}

// checkRenames reports an object that loses an optional field and gains another field. After such a
// rename, subscribers would read a zero without any error.
func (c *Changes) checkRenames(event string, old, current field) {
	lost := slices.DeleteFunc(old.names(), func(name string) bool {
		return current.Properties[name] != nil || !old.member(name).optional
	})
	gained := slices.DeleteFunc(current.names(), func(name string) bool { return old.Properties[name] != nil })
	if len(lost) > 0 && len(gained) > 0 {
		c.addBreak("%s: %s loses %s and gains %s: add a version for a rename, or merge unrelated changes one at a time",
			event, old, strings.Join(lost, ", "), strings.Join(gained, ", "))
	}
}

// compareLifted compares the schemas of a version that is no longer published. The new code only
// has to decode stored events of that version, so a type may widen.
func (c *Changes) compareLifted(event string, old, current field) {
	switch {
	case old.schema == nil:
		c.addNote("%s: the lift knows %s, which stored events do not have", event, current)
	case !canDecode(current.kind(), old.kind()):
		c.addBreak("%s: %s is %s in stored events, and the lift reads %s", event, current, old.kind(), current.kind())
	default:
		// This is only a note, because the type of an old version usually gets a new name.
		if goTypesDiffer(old.schema, current.schema) && current.GoType != anyType {
			c.addNote("%s: the Go type of %s was %s, and the lift reads %s: make sure that it decodes the stored events", event, old, old.goType(), current.goType())
		}
		c.compareRules(event, old, current)
		c.checkExtraFields(event, current, old)
		for _, name := range current.names() {
			c.compareLifted(event, old.member(name), current.member(name))
		}
		for i, element := range current.elements() {
			if stored := old.elements()[i]; element.schema != nil && stored.schema != nil {
				c.compareLifted(event, stored, element)
			}
		}
	}
}

// checkExtraFields reports the fields of writer that reader does not declare, if the reader's
// schema forbids or restricts undeclared fields.
func (c *Changes) checkExtraFields(event string, reader, writer field) {
	restricted := reader.restrictsExtraFields()
	for _, name := range writer.names() {
		switch {
		case reader.Properties[name] != nil:
		case reader.closed:
			c.addBreak("%s: %s is unknown to a schema that forbids further fields", event, writer.member(name))
		case restricted:
			c.addUnknown("%s: %s may break the rules of a schema for further fields", event, writer.member(name))
		}
	}
}

// extraFieldKeywords are the keywords that apply to fields which "properties" does not declare.
var extraFieldKeywords = []string{"maxproperties", "patternproperties", "propertynames", "unevaluatedproperties"}

// restrictsExtraFields reports whether an object's schema has rules for undeclared fields.
func (s *schema) restrictsExtraFields() bool {
	for keyword := range s.rules {
		if slices.Contains(extraFieldKeywords, strings.ToLower(keyword)) {
			return true
		}
	}
	v := s.Values
	return v != nil && (v.kind() != "anything" || len(v.Properties)+len(v.rules) > 0)
}

// compareRules reports changes in the keywords that Check does not interpret.
func (c *Changes) compareRules(event string, old, current field) {
	keywords := slices.AppendSeq(slices.Collect(maps.Keys(old.rules)), maps.Keys(current.rules))
	slices.Sort(keywords)
	for _, keyword := range slices.Compact(keywords) {
		if old.rules[keyword] != current.rules[keyword] {
			c.addUnknown("%s: %q of %s has changed", event, keyword, old)
		}
	}
}

// canDecode reports whether a Go type of the kind reader can decode every value of the kind writer.
// Both are results of [schema.kind].
func canDecode(reader, writer string) bool {
	reader = strings.TrimSuffix(reader, " or null")
	writer = strings.TrimSuffix(writer, " or null")
	switch reader {
	case writer, "anything":
		return true
	case "number":
		return writer == "integer"
	case "string":
		return slices.Contains(textFormats, writer)
	case "map of anything":
		return writer == "object" || strings.HasPrefix(writer, "map of ")
	}
	for _, prefix := range []string{"list of ", "map of "} {
		if r, ok := strings.CutPrefix(reader, prefix); ok {
			w, ok := strings.CutPrefix(writer, prefix)
			return ok && canDecode(r, w)
		}
	}
	return false
}
