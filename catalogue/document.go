// Package catalogue describes the events of a service as an AsyncAPI document, the catalogue, and
// detects changes that would break subscribers.
//
// Call [Test] in a test to keep a catalogue file in sync with the service's event definitions.
// The command `outbox catalogue` compares two revisions of that file, and renders it as Markdown.
//
// Test and the types of its parameters are for services. The other exported names serve that
// command, and can change in any release.
package catalogue

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/outbox/outbox/internal/operate/status"
)

// Definition is an event type that a service defines. *outbox.Definition implements it.
type Definition interface {
	Type() string
	AggregateType() string
	DataTypes() map[int]reflect.Type
}

// Document is an AsyncAPI document. It has a channel for each aggregate type, with a message for
// each event type and version.
//
// https://www.asyncapi.com/docs/reference/specification/v3.0.0
type Document struct {
	AsyncAPI    string              `json:"asyncapi"`
	Info        json.RawMessage     `json:"info"` // title, version and any fields added by hand
	ContentType string              `json:"defaultContentType"`
	Channels    map[string]*channel `json:"channels"` // keyed by the escaped aggregate type

	skipped []string // the parts that [Parse] did not understand
	unseen  []status.UnseenType
}

// channel holds the messages of one aggregate type.
type channel struct {
	// Address is null in a generated document, because it depends on the sink.
	Address  *string             `json:"address"`
	Messages map[string]*message `json:"messages"`
}

// message describes one version of an event type.
type message struct {
	Name    string `json:"name"`
	Summary string `json:"summary,omitempty"`
	Version int    `json:"x-version"`
	// Tags names the services that define the message, in a merged document.
	Tags []tag `json:"tags,omitempty"`
	// Payload is nil for a version that was seen in the database, but has no definition.
	Payload *schema `json:"payload,omitempty"`
	Seen    *usage  `json:"x-seen,omitempty"`
}

type tag struct {
	Name string `json:"name"`
}

// usage lists the publishers and subscribers that workers have recorded for an event type.
type usage struct {
	Publishers  []string `json:"publishers"`
	Subscribers []string `json:"subscribers"`
}

// New builds the catalogue of a service from its definitions. It returns an error if a version of
// an event type is defined twice.
func New(service string, definitions ...Definition) (*Document, error) {
	d := &Document{AsyncAPI: "3.0.0", ContentType: "application/json", Channels: make(map[string]*channel)}
	// Marshaling strings cannot fail.
	d.Info, _ = json.Marshal(map[string]string{"title": service, "version": "1.0.0"})
	var errs []error
	for _, definition := range definitions {
		types := definition.DataTypes()
		newest := slices.Max(slices.Collect(maps.Keys(types)))
		for version, t := range types {
			m := d.message(definition.AggregateType(), definition.Type(), version)
			if m.Payload != nil {
				errs = append(errs, fmt.Errorf("version %d of %s, about %s, is defined twice", version, m.Name, definition.AggregateType()))
			}
			m.Payload = schemaOf(t, nil)
			if version < newest {
				m.Summary = fmt.Sprintf("An old form, which version %d has replaced", newest)
			}
		}
	}
	return d, errors.Join(errs...)
}

// message returns the message for a version of an event type, and adds it if it is missing.
func (d *Document) message(aggregateType, eventType string, version int) *message {
	id := channelID(aggregateType)
	if d.Channels[id] == nil {
		d.Channels[id] = &channel{Messages: make(map[string]*message)}
	}
	messages := d.Channels[id].Messages
	name := fmt.Sprintf("%s.v%d", eventType, version)
	if messages[name] == nil {
		messages[name] = &message{Name: eventType, Version: version}
	}
	return messages[name]
}

// channelID escapes an aggregate type, because AsyncAPI forbids # and ? in the name of a channel.
func channelID(aggregateType string) string { return url.PathEscape(aggregateType) }

// JSON returns the document as indented JSON, the format of a catalogue file.
func (d *Document) JSON() []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(d); err != nil {
		panic(err) // all fields can be marshaled, and New and Parse set a valid Info
	}
	return text.Bytes()
}

// title returns the name of the service.
func (d *Document) title() string {
	var info struct{ Title string }
	_ = json.Unmarshal(d.Info, &info) // the title stays empty if Info is missing
	return info.Title
}

// Merge combines the documents of several services. If two define the same version of an event
// type, the first definition wins.
func Merge(documents ...*Document) *Document {
	if len(documents) == 1 {
		return documents[0]
	}
	var titles []string
	for _, d := range documents {
		titles = append(titles, d.title())
	}
	merged, _ := New(strings.Join(titles, ", ")) // cannot fail without definitions
	for i, d := range documents {
		merged.skipped = append(merged.skipped, d.skipped...)
		merged.AddUnseen(d.unseen)
		for _, e := range d.events() {
			for _, m := range e.versions {
				target := merged.message(e.aggregate, m.Name, m.Version)
				if target.Payload == nil {
					target.Summary = m.Summary
					target.Payload = m.Payload
				}
				if service := (tag{titles[i]}); m.Payload != nil && !slices.Contains(target.Tags, service) {
					target.Tags = append(target.Tags, service)
				}
			}
		}
	}
	return merged
}

// AddSeen adds the result of [status.Catalogue] to the document: the observed publishers and
// subscribers, and the event types that were seen but have no definition.
func (d *Document) AddSeen(types []status.EventType) {
	for _, t := range types {
		for _, aggregateType := range t.AggregateTypes {
			for _, version := range t.Versions {
				version = max(1, version) // 0 means that the payload is not an envelope
				d.message(aggregateType, t.Name, version).Seen = &usage{t.Publishers, t.Subscribers}
			}
		}
	}
}

// AddUnseen adds the result of [status.UnseenTypes] to the warnings of [Document.Markdown]. It does
// not change the document's JSON.
func (d *Document) AddUnseen(types []status.UnseenType) { d.unseen = append(d.unseen, types...) }

// event groups all versions of one event type of one aggregate type.
type event struct {
	aggregate, name string
	versions        []*message // the newest first
}

// events returns the document's event types, sorted by name and then by aggregate type.
func (d *Document) events() (list []*event) {
	for id, c := range d.Channels {
		aggregate, err := url.PathUnescape(id)
		if err != nil {
			aggregate = id
		}
		types := make(map[string]*event)
		for _, m := range c.Messages {
			if types[m.Name] == nil {
				types[m.Name] = &event{aggregate: aggregate, name: m.Name}
				list = append(list, types[m.Name])
			}
			types[m.Name].versions = append(types[m.Name].versions, m)
		}
	}
	for _, e := range list {
		slices.SortFunc(e.versions, func(a, b *message) int { return b.Version - a.Version })
	}
	slices.SortFunc(list, func(a, b *event) int {
		return cmp.Or(strings.Compare(a.name, b.name), strings.Compare(a.aggregate, b.aggregate))
	})
	return list
}

// newestDefined returns the newest version that has a schema, or nil.
func (e *event) newestDefined() *message {
	for _, m := range e.versions {
		if m.Payload != nil {
			return m
		}
	}
	return nil
}

// version returns the version with the given number, or nil if it is missing or has no schema.
func (e *event) version(number int) *message {
	i, found := slices.BinarySearchFunc(e.versions, number, func(m *message, number int) int { return number - m.Version })
	if !found || e.versions[i].Payload == nil {
		return nil
	}
	return e.versions[i]
}
