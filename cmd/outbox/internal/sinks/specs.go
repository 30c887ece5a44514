package sinks

import (
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/values"
)

// sinkName finds the name in front of a sink: receipts=https://example.com/events.
var sinkName = regexp.MustCompile(`^([\pL\pN][\pL\pN._-]*)=(.*)$`)

// splitSink returns the name in front of a sink, or "", and the rest.
func splitSink(spec string) (name, rest string) {
	if parts := sinkName.FindStringSubmatch(spec); parts != nil {
		return parts[1], parts[2]
	}
	return "", spec
}

// nextSink matches the text after a comma that begins another sink. Other commas belong to an
// address, such as those between brokers.
var nextSink = regexp.MustCompile(`(?i)^(stdout$|[\pL\pN][\pL\pN._-]*=([a-z+]+://|stdout$|discard$))`)

// splitSinks returns the sinks in a text, between white space or commas.
func splitSinks(text string) (specs []string) {
	fields := strings.Fields(values.Bare(text))
	for i, field := range fields {
		if i < len(fields)-1 {
			field = strings.TrimSuffix(field, ",")
		}
		if field != "" {
			specs = append(specs, splitAtCommas(values.Bare(field))...)
		}
	}
	for i, spec := range specs {
		_, rest := splitSink(spec)
		if isWordSink(spec) {
			specs[i] = strings.TrimSuffix(spec, rest) + strings.ToLower(rest)
		}
	}
	return specs
}

// splitAtCommas leaves an address whole if it has other addresses as its arguments.
func splitAtCommas(field string) []string {
	parts := strings.Split(field, ",")
	specs := []string{parts[0]}
	for _, part := range parts[1:] {
		if last := &specs[len(specs)-1]; isWordSink(*last) || nextSink.MatchString(part) && strings.Count(*last, "://") == 1 {
			specs = append(specs, part)
		} else {
			*last += "," + part
		}
	}
	return specs
}

// isWordSink reports whether a sink is one of those without an address.
func isWordSink(spec string) bool {
	_, rest := splitSink(spec)
	return strings.EqualFold(rest, "stdout") || strings.EqualFold(rest, "discard")
}
