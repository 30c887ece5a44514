package deliver

import (
	"sync"

	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lib/jsonscan"
	"github.com/outbox/outbox/internal/lib/sanitise"
	"github.com/outbox/outbox/poller/internal/queue"
)

// A publisher that inserts events with plain SQL has no other way to learn of a mistake in its
// envelopes than the warnings in this file.

// warnIfMisspelt logs a warning if row's payload, which is not a valid envelope, resembles one.
func (r *Runner) warnIfMisspelt(row *queue.Row) {
	if !r.misspelt.wants(row.EventType) { // saves scanning the payload
		return
	}
	problem := event.Misspelt(row.Payload)
	if problem == "" {
		return
	}
	r.misspelt.do(row.EventType, func() {
		r.cfg.Log.Warn().Int64("event_id", row.ID).Str("event_type", row.EventType).Str("problem", problem).
			Msg("envelope_misspelt: the payload is delivered whole")
	})
}

// warnIfIgnored logs a warning if row's envelope has members that its event e does not carry.
func (r *Runner) warnIfIgnored(row *queue.Row, e *event.Event) {
	ignored := ignoredMembers(row.Payload, e.Data)
	if ignored == nil {
		return
	}
	r.ignored.do(row.EventType, func() {
		var names []string
		for _, m := range ignored[:min(len(ignored), maxNamedMembers)] {
			names = append(names, m.String())
		}
		r.cfg.Log.Warn().Int64("event_id", row.ID).Str("event_type", row.EventType).Strs("members", names).
			Msg("envelope_members_ignored: subscribers do not get these members of the payload; move them into data")
	})
}

// These limits bound the warnings, because names and types come from arbitrary publishers.
const (
	maxWarnedTypes  = 100
	maxNamedMembers = 20
)

// member names a member of an envelope or of its metadata.
type member struct {
	prefix string
	quoted []byte
}

func (m member) String() string {
	return m.prefix + sanitise.FieldName(string(m.quoted[1:len(m.quoted)-1]))
}

// ignoredMembers returns the members that [event.ParseEnvelope] has dropped from payload, except
// those that are null. data comes from that function's result.
func ignoredMembers(payload, data []byte) (ignored []member) {
	for name, value := range jsonscan.MembersAround(payload, data) {
		switch {
		case string(name) == `"version"` || string(name) == `"data"` || string(value) == "null":
		case string(name) == `"metadata"` && value[0] == '{':
			for name, value := range jsonscan.Members(value) {
				if !isMetadata(name, value) && string(value) != "null" {
					ignored = append(ignored, member{"metadata.", name})
				}
			}
		default:
			ignored = append(ignored, member{"", name})
		}
	}
	return ignored
}

// isMetadata reports whether [event.Metadata] has a field of that name, and of the value's type.
func isMetadata(name, value []byte) bool {
	switch string(name) {
	case `"aggregate_key"`, `"causation_id"`, `"correlation_id"`, `"publisher"`, `"source"`, `"traceparent"`, `"tracestate"`:
		return value[0] == '"'
	case `"cloudevent"`:
		return value[0] == '{'
	case `"renumbered"`:
		return event.ParseRenumbering(value) != event.Renumbering{}
	case `"data_base64"`:
		return string(value) == "true" || string(value) == "false"
	}
	return false
}

// oncePerType runs a function once for each of the first [maxWarnedTypes] event types.
type oncePerType struct {
	mu    sync.Mutex
	types map[string]bool
}

// wants reports whether do would still run a function for the type.
func (o *oncePerType) wants(eventType string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.types[eventType] && len(o.types) < maxWarnedTypes
}

func (o *oncePerType) do(eventType string, f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.types[eventType] || len(o.types) == maxWarnedTypes {
		return
	}
	if o.types == nil {
		o.types = make(map[string]bool)
	}
	o.types[eventType] = true
	f()
}
