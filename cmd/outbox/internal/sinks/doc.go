// Package sinks turns the --sink and --webhook flags of `outbox run` into sinks, and implements
// `outbox sinks`.
//
// A sink is a ready-made subscriber: standard output, a webhook or a message broker. A spec is the
// text that describes a sink, with an optional name: receipts=https://example.com/events. An
// override is a setting for a single sink, such as --sink-rate receipts=20/s.
package sinks
