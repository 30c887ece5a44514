// Package catalogue describes the events of services, as AsyncAPI documents. A service keeps its
// own in a file by [Test]. The program `outbox catalogue` shows such files, and finds changes that
// would break a subscriber.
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

	"github.com/outbox/outbox/admin"
)

// Definition is an event type that a program defines: an *outbox.Definition.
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
	Info        json.RawMessage     `json:"info"` // the title and the version, and what people add
	ContentType string              `json:"defaultContentType"`
	Channels    map[string]*channel `json:"channels"` // by [channelID]

	unread []string // the parts that [Parse] did not understand
}

type channel struct {
	Address  *string             `json:"address"` // null: the sink decides
	Messages map[string]*message `json:"messages"`
}

type message struct {
	Name    string  `json:"name"`
	Summary string  `json:"summary,omitempty"`
	Version int     `json:"x-version"`
	Tags    []tag   `json:"tags,omitempty"`    // the services that define it, if there are several
	Payload *schema `json:"payload,omitempty"` // nil: no definition has it
	Seen    *seen   `json:"x-seen,omitempty"`
}

type tag struct {
	Name string `json:"name"`
}

// seen is what workers have seen of an event type.
type seen struct {
	Publishers  []string `json:"publishers"`
	Subscribers []string `json:"subscribers"`
}

// New describes the events that a service defines.
func New(service string, definitions ...Definition) (*Document, error) {
	d := &Document{AsyncAPI: "3.0.0", ContentType: "application/json", Channels: make(map[string]*channel)}
	d.Info, _ = json.Marshal(map[string]string{"title": service, "version": "1.0.0"}) // texts always marshal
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

// message returns the message of a version. It adds one if there is none.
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

// channelID returns an aggregate type without # and ?, which AsyncAPI refuses in the name of a
// channel.
func channelID(aggregateType string) string { return url.PathEscape(aggregateType) }

// JSON returns the document as a file has it.
func (d *Document) JSON() []byte {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(d); err != nil {
		panic(err) // its types always marshal, and Info is from New or Parse
	}
	return text.Bytes()
}

// Title returns the name of the service.
func (d *Document) Title() string {
	var info struct{ Title string }
	_ = json.Unmarshal(d.Info, &info) // without one, it has no title
	return info.Title
}

// Merge joins the documents of several services. If two define the same version of an event, the
// first one describes it.
func Merge(documents ...*Document) *Document {
	if len(documents) == 1 {
		return documents[0]
	}
	var titles []string
	for _, d := range documents {
		titles = append(titles, d.Title())
	}
	all, _ := New(strings.Join(titles, ", ")) // without definitions nothing can be wrong
	for i, d := range documents {
		all.unread = append(all.unread, d.unread...)
		for _, e := range d.events() {
			for _, m := range e.versions {
				to := all.message(e.aggregate, m.Name, m.Version)
				if to.Payload == nil {
					to.Summary = m.Summary
					to.Payload = m.Payload
				}
				if by := (tag{titles[i]}); m.Payload != nil && !slices.Contains(to.Tags, by) {
					to.Tags = append(to.Tags, by)
				}
			}
		}
	}
	return all
}

// AddSeen adds what [admin.Catalogue] returns: publishers and subscribers, and the events that no
// definition has.
func (d *Document) AddSeen(types []admin.EventType) {
	for _, t := range types {
		for _, aggregateType := range t.AggregateTypes {
			for _, version := range t.Versions {
				version = max(1, version) // 0: the payload is not an envelope
				d.message(aggregateType, t.Name, version).Seen = &seen{t.Publishers, t.Subscribers}
			}
		}
	}
}

// event is an event type of an aggregate type.
type event struct {
	aggregate, name string
	versions        []*message // the newest first
}

// events returns the event types by name.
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

// defined returns the newest version that a definition has, or nil.
func (e *event) defined() *message {
	for _, m := range e.versions {
		if m.Payload != nil {
			return m
		}
	}
	return nil
}

// version returns a version that a definition has, or nil.
func (e *event) version(number int) *message {
	i, found := slices.BinarySearchFunc(e.versions, number, func(m *message, number int) int { return number - m.Version })
	if !found || e.versions[i].Payload == nil {
		return nil
	}
	return e.versions[i]
}
