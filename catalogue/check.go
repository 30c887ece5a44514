package catalogue

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Changes are the differences that a subscriber notices, each in a sentence.
type Changes struct {
	Breaks []string // a subscriber would not understand the events
	Notes  []string // nothing breaks, if somebody thinks of this

	// Unknown has the parts that Check could not read, and the changes that it cannot judge. They
	// may break a subscriber. Only files of other tools have such parts.
	Unknown []string
}

// Check compares what a service defined before a change with what it defines now. A subscriber
// still has the old definitions, in Go or in another language. It ignores new fields and new event
// types.
func Check(before, after *Document) Changes {
	var c Changes
	for _, part := range before.unread {
		c.unknown("in the old file, %s", part)
	}
	for _, part := range after.unread {
		c.unknown("in the new file, %s", part)
	}
	now := make(map[[2]string]*event)
	byName := make(map[string]*event)
	for _, e := range slices.Backward(after.events()) {
		if e.defined() != nil {
			now[[2]string{e.name, e.aggregate}] = e
			byName[e.name] = e
		}
	}
	for _, e := range before.events() {
		same := now[[2]string{e.name, e.aggregate}]
		moved := byName[e.name]
		switch {
		case e.defined() == nil:
		case same != nil:
			c.versions(e, same)
		case moved != nil:
			c.breaks("%s was about %s, and is about %.2048s: brokers can get it under another topic", e.name, e.aggregate, moved.aggregate)
		default:
			c.breaks("%s is gone: its subscribers would wait for it in vain", e.name)
		}
	}
	return c
}

func (c *Changes) breaks(format string, args ...any) {
	c.Breaks = append(c.Breaks, fmt.Sprintf(format, args...))
}

func (c *Changes) note(format string, args ...any) {
	c.Notes = append(c.Notes, fmt.Sprintf(format, args...))
}

func (c *Changes) unknown(format string, args ...any) {
	c.Unknown = append(c.Unknown, fmt.Sprintf(format, args...))
}

// versions compares two states of an event type. The newest version is the one that is published.
func (c *Changes) versions(before, after *event) {
	was := before.defined().Version
	is := after.defined().Version
	switch {
	case is < was:
		c.breaks("%s went back from version %d to %d: nothing could read the stored events of version %d", before.name, was, is, was)
	case is > was && after.version(was) == nil:
		c.breaks("%s has version %d, and nothing lifts version %d: events that are on their way would fail. Add outbox.LiftFrom(%d, …)", before.name, is, was, was)
	case is > was:
		c.note("%s has version %d: deploy its subscribers before its publishers. Those that know only version %d retry the new events, and in the end give up", before.name, is, was)
	}
	for _, old := range before.versions {
		now := after.version(old.Version)
		switch {
		case old.Payload == nil:
		case now != nil && old.Version == is:
			c.published(fmt.Sprintf("%s, version %d", before.name, is), field{schema: old.Payload}, field{schema: now.Payload})
		case now != nil:
			c.lifted(fmt.Sprintf("%s, version %d", before.name, old.Version), field{schema: old.Payload}, field{schema: now.Payload})
		case old.Version < was:
			c.note("%s no longer lifts version %d: make sure that no event of it is left, also in archives", before.name, old.Version)
		}
	}
}

// published compares the data of a version that is still published. Old subscribers read new
// events, and new subscribers read stored ones. So a type may neither widen nor narrow.
func (c *Changes) published(event string, old, now field) {
	switch {
	case now.schema == nil && old.missing:
		c.note("%s: %s is gone. It could be missing before", event, old)
	case now.schema == nil:
		c.breaks("%s: %s is gone", event, old)
	case now.kind() != old.kind():
		c.breaks("%s: %s was %s, and is %s", event, old, old.kind(), now.kind())
	default:
		if now.missing && !old.missing {
			c.breaks("%s: %s can be missing now", event, old)
		}
		if now.canBeNull() && !old.canBeNull() {
			c.breaks("%s: %s can be null now", event, old)
		}
		c.rules(event, old, now)
		c.forbidden(event, old, now)
		for _, name := range old.names() {
			c.published(event, old.member(name), now.member(name))
		}
		for i, element := range old.elements() {
			if element.schema != nil {
				c.published(event, element, now.elements()[i])
			}
		}
	}
}

// lifted compares the data of a version that is no longer published. Only the new program reads it,
// from stored events.
func (c *Changes) lifted(event string, old, now field) {
	switch {
	case old.schema == nil:
		c.note("%s: the lift knows %s, which stored events do not have", event, now)
	case !reads(now.kind(), old.kind()):
		c.breaks("%s: %s is %s in stored events, and the lift reads %s", event, now, old.kind(), now.kind())
	default:
		c.rules(event, old, now)
		c.forbidden(event, now, old)
		for _, name := range now.names() {
			c.lifted(event, old.member(name), now.member(name))
		}
		for i, element := range now.elements() {
			if stored := old.elements()[i]; element.schema != nil && stored.schema != nil {
				c.lifted(event, stored, element)
			}
		}
	}
}

// forbidden finds the writer's fields that a reader does not know, and refuses or may refuse.
func (c *Changes) forbidden(event string, reader, writer field) {
	restricted := reader.restrictsFurtherFields()
	for _, name := range writer.names() {
		switch {
		case reader.Properties[name] != nil:
		case reader.closed:
			c.breaks("%s: %s is unknown to a schema that forbids further fields", event, writer.member(name))
		case restricted:
			c.unknown("%s: %s may break the rules of a schema for further fields", event, writer.member(name))
		}
	}
}

// furtherFieldRules are the keywords that apply to fields which "properties" does not name.
var furtherFieldRules = []string{"maxproperties", "patternproperties", "propertynames", "unevaluatedproperties"}

// restrictsFurtherFields reports whether an object has rules for the fields that it does not name.
func (s *schema) restrictsFurtherFields() bool {
	for keyword := range s.rules {
		if slices.Contains(furtherFieldRules, strings.ToLower(keyword)) {
			return true
		}
	}
	v := s.Values
	return v != nil && (v.kind() != "anything" || len(v.Properties)+len(v.rules) > 0)
}

// rules finds changes of the keywords that Check does not understand.
func (c *Changes) rules(event string, old, now field) {
	keywords := slices.AppendSeq(slices.Collect(maps.Keys(old.rules)), maps.Keys(now.rules))
	slices.Sort(keywords)
	for _, keyword := range slices.Compact(keywords) {
		if old.rules[keyword] != now.rules[keyword] {
			c.unknown("%s: %q of %s has changed", event, keyword, old)
		}
	}
}

// reads tells whether a Go type of one kind takes every value of another.
func reads(reader, writer string) bool {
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
	for _, of := range []string{"list of ", "map of "} {
		if r, ok := strings.CutPrefix(reader, of); ok {
			w, ok := strings.CutPrefix(writer, of)
			return ok && reads(r, w)
		}
	}
	return false
}
