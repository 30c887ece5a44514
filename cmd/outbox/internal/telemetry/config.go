package telemetry

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/values"
)

// baseEndpoint is the variable with the collector's address for all signals.
const baseEndpoint = "OTEL_EXPORTER_OTLP_ENDPOINT"

// hostAndPort matches an endpoint without a scheme, such as collector:4317 or [::1]:4317. Only
// gRPC accepts that form, and only for that form do the INSECURE variables turn on TLS.
// https://opentelemetry.io/docs/specs/otel/protocol/exporter/#configuration-options
var hostAndPort = regexp.MustCompile(`^([\w.-]+|\[[[:xdigit:]:.]+\]):\d+$`)

// config selects the trace exporter.
type config struct {
	protocol string // http/protobuf, http/json or grpc; empty if tracing is off
	// local is set if no endpoint is configured. The collector is then on localhost without TLS,
	// although the SDK would default to TLS.
	local bool
	// corrected holds the values that the SDK must see instead of the given ones. It treats an empty
	// variable as unset.
	corrected map[string]string
	ignored   []error // one for each unsupported value
}

// readConfig reads the OTEL_* variables that enable tracing, and checks those that the SDK would
// silently misread. As the specification requires, enums are case-insensitive, and an unsupported
// value counts as unset. But spans never go to a default destination in place of an unsupported
// one.
// https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/
func readConfig(environment map[string]string) config {
	c := config{corrected: make(map[string]string)}
	env := func(name string) string { return strings.TrimSpace(environment[name]) }
	check := func(name, pattern, expected string) string {
		value := strings.ToLower(env(name))
		if value != "" && !regexp.MustCompile("^(?:"+pattern+")$").MatchString(value) {
			c.ignored = append(c.ignored, fmt.Errorf("%s: %s is not %s", name, cli.Quote(env(name)), expected))
			value = ""
		}
		if value != environment[name] {
			c.corrected[name] = value
		}
		return value
	}
	// The variable for traces wins over the one for all signals.
	checkOTLP := func(suffix, pattern, expected string) string {
		general := check("OTEL_EXPORTER_OTLP_"+suffix, pattern, expected)
		specific := check("OTEL_EXPORTER_OTLP_TRACES_"+suffix, pattern, expected)
		return cmp.Or(specific, general)
	}

	disabled := check("OTEL_SDK_DISABLED", "true|false", "one of true, false")
	if disabled == "true" {
		return c
	}
	check("OTEL_TRACES_EXPORTER", "otlp|none", "one of otlp, none")
	exporters := strings.Fields(strings.ReplaceAll(strings.ToLower(env("OTEL_TRACES_EXPORTER")), ",", " "))
	endpointName := "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"
	if env(endpointName) == "" {
		endpointName = baseEndpoint
	}
	endpoint := env(endpointName)
	wanted := slices.Contains(exporters, "otlp") || len(exporters) == 0 && endpoint != ""
	if !wanted {
		return c
	}
	protocol := checkOTLP("PROTOCOL", "http/protobuf|http/json|grpc", "one of http/protobuf, http/json, grpc")
	otlp := func(suffix string) string {
		return cmp.Or(env("OTEL_EXPORTER_OTLP_TRACES_"+suffix), env("OTEL_EXPORTER_OTLP_"+suffix))
	}
	insecure := strings.ToLower(otlp("INSECURE"))
	// The SDK cannot parse an IP address with a port, and would use its default collector instead.
	if protocol == "grpc" && hostAndPort.MatchString(endpoint) {
		scheme := "https://"
		if insecure == "true" {
			scheme = "http://"
		}
		endpoint = scheme + endpoint
	}
	if hostAndPort.MatchString(env(baseEndpoint)) {
		c.corrected[baseEndpoint] = "" // The SDK also parses it if the variable for traces wins.
	}
	u, err := url.Parse(endpoint)
	if endpoint != "" && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "") {
		// Omit the URL, which may contain a password.
		c.ignored = append(c.ignored, fmt.Errorf(
			"%s is not an address that begins with http:// or https://, or host:port with the protocol grpc", endpointName))
		return c
	}
	if err := redact.CheckAddress(endpoint); err != nil {
		c.ignored = append(c.ignored, fmt.Errorf("%s: %w", endpointName, err))
		return c
	}

	// With http://, the SDK sends plain text in spite of INSECURE=false, or of a certificate that it
	// cannot read. "0", "no" and other unsupported values may ask for TLS too. But false is also
	// the default, which templates write out, so it counts only if the headers could expose a key.
	allowsPlainText, _ := values.Bool(cmp.Or(insecure, "true"))
	hasCertificate := otlp("CERTIFICATE")+otlp("CLIENT_CERTIFICATE")+otlp("CLIENT_KEY") != ""
	switch {
	case u.Scheme != "http":
	case !allowsPlainText && otlp("HEADERS") != "":
		c.ignored = append(c.ignored, fmt.Errorf(
			"no spans are exported, because OTEL_EXPORTER_OTLP_INSECURE asks for TLS, and %s begins with http://: write https://", endpointName))
		return c
	case hasCertificate && protocol == "grpc":
		u.Scheme = "https"
	case hasCertificate:
		c.ignored = append(c.ignored, fmt.Errorf(
			"no spans are exported, because a certificate is set, and %s begins with http://: write https://", endpointName))
		return c
	}
	checkOTLP("INSECURE", "true|false", "one of true, false")
	checkOTLP("COMPRESSION", "gzip|none", "one of gzip, none")
	checkOTLP("TIMEOUT", `\d{1,8}`, "a whole number of milliseconds")
	for _, name := range []string{"OTEL_BSP_SCHEDULE_DELAY", "OTEL_BSP_EXPORT_TIMEOUT"} {
		check(name, `\d{1,8}`, "a whole number of milliseconds")
	}
	for _, name := range []string{"OTEL_BSP_MAX_QUEUE_SIZE", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"} {
		// The upper bound matters, because the SDK preallocates memory for that many spans.
		check(name, `[1-9]\d{0,5}`, "a whole number from 1 to 999999")
	}
	for name := range environment {
		if strings.HasPrefix(name, "OTEL_") && strings.HasSuffix(name, "_LIMIT") {
			check(name, `-?\d{1,18}`, "a whole number")
		}
	}
	c.protocol = cmp.Or(protocol, "http/protobuf")
	c.local = endpoint == ""
	if !c.local {
		c.corrected[endpointName] = normalEndpoint(*u, endpointName == baseEndpoint)
	}
	for _, name := range []string{"OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS"} {
		if env(name) != "" {
			c.corrected[name] = trimHeaders(env(name))
		}
	}
	return c
}

// normalEndpoint returns the address that released programs derive from an endpoint. Unlike the
// SDK, they decode the path, and clean it if it is a base for all signals.
func normalEndpoint(u url.URL, isBase bool) string {
	u.RawPath = ""
	if isBase && u.Path != "" {
		u.Path = path.Clean(u.Path)
	}
	return u.String()
}

// trimHeaders removes the percent-encoded white space around each value, such as the newline of a
// token that was read from a file. The SDK keeps it, and every export would then fail.
func trimHeaders(list string) string {
	headers := strings.Split(list, ",")
	for i, header := range headers {
		name, encoded, found := strings.Cut(header, "=")
		value, err := url.PathUnescape(encoded)
		if found && err == nil { // The SDK reports the others.
			headers[i] = name + "=" + url.PathEscape(strings.TrimSpace(value))
		}
	}
	return strings.Join(headers, ",")
}
