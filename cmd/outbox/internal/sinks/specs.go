package sinks

import (
	"regexp"
	"strings"

	"github.com/outbox/outbox/internal/lib/values"
)

// namedSpec matches a spec (one sink in a value of --sink) that has a name, such as
// receipts=https://example.com/events.
var namedSpec = regexp.MustCompile(`^([\pL\pN][\pL\pN._-]*)=(.*)$`)

// splitName splits a spec into its name, which may be empty, and the rest.
func splitName(spec string) (name, rest string) {
	if parts := namedSpec.FindStringSubmatch(spec); parts != nil {
		return parts[1], parts[2]
	}
	return "", spec
}

// specStart matches the text after a comma if it starts another spec. Other commas belong to a URL,
// such as those between broker hosts.
var specStart = regexp.MustCompile(`(?i)^(stdout$|[\pL\pN][\pL\pN._-]*=([a-z+]+://|stdout$|discard$))`)

// splitSpecs splits a value of --sink into specs, at white space and commas.
func splitSpecs(text string) (specs []string) {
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
		_, rest := splitName(spec)
		if isKeywordSpec(spec) {
			specs[i] = strings.TrimSuffix(spec, rest) + strings.ToLower(rest)
		}
	}
	return specs
}

// splitAtCommas splits field at each comma that starts another spec. A URL that has other URLs in
// its parameters is not split.
func splitAtCommas(field string) []string {
	parts := strings.Split(field, ",")
	specs := []string{parts[0]}
	for _, part := range parts[1:] {
		last := &specs[len(specs)-1]
		isPlainURL := strings.Count(*last, "://") == 1
		if isKeywordSpec(*last) || isPlainURL && specStart.MatchString(part) {
			specs = append(specs, part)
		} else {
			*last += "," + part
		}
	}
	return specs
}

// isKeywordSpec reports whether spec is "stdout" or "discard", which have no URL.
func isKeywordSpec(spec string) bool {
	_, rest := splitName(spec)
	return strings.EqualFold(rest, "stdout") || strings.EqualFold(rest, "discard")
}
