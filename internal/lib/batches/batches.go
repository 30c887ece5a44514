// Package batches lets the brokers' sinks tell package dispatch about their batches, without names
// in the API of either. Embed its types under an unexported alias.
package batches

import (
	"slices"

	"github.com/outbox/outbox/event"
)

// Optional marks a handler whose batches are only an optimisation. Its user has not asked for them,
// so they are turned off if they would skip a middleware.
type Optional struct{}

func (Optional) optional() {}

// OptionalHandler is a handler that embeds [Optional].
type OptionalHandler interface{ optional() }

// Binding is the part of a dispatch.BatchError that says which events its indexes refer to.
type Binding struct{ events []*event.Event }

func (b *Binding) binding() *Binding { return b }

// Bindable is an error that embeds [Binding].
type Bindable interface{ binding() *Binding }

// Bind records that the indexes of err refer to events, as they are ordered now.
func Bind(err Bindable, events []*event.Event) { err.binding().events = slices.Clone(events) }

// EventsOf returns the events that [Bind] has recorded, or nil.
func EventsOf(err Bindable) []*event.Event { return err.binding().events }
