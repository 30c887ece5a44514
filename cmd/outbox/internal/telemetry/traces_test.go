package telemetry

import (
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
)

func TestHowTracesAreWanted(t *testing.T) {
	t.Parallel()
	for variables, want := range map[string]struct {
		protocol string
		local    bool
	}{
		"": {},
		"OTEL_SERVICE_NAME=billing OTEL_TRACES_SAMPLER=always_on": {},
		// The specification wants no TLS if there is no address. The SDK would use TLS.
		"OTEL_TRACES_EXPORTER=otlp":                                                                       {"http/protobuf", true},
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=grpc":                                      {"grpc", true},
		"OTEL_EXPORTER_OTLP_ENDPOINT=https://h":                                                           {"http/protobuf", false},
		"OTEL_EXPORTER_OTLP_ENDPOINT=https://h OTEL_EXPORTER_OTLP_PROTOCOL=http/json":                     {"http/json", false},
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://h/x OTEL_SDK_DISABLED=false":                           {"http/protobuf", false},
		"OTEL_EXPORTER_OTLP_ENDPOINT=nonsense OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://h":                {"http/protobuf", false},
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=x OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=grpc": {"grpc", true},
	} {
		app := cli.NewApp(nil, strings.Fields(variables), nil, nil, nil)
		if how := readConfig(app.Env); how.protocol != want.protocol || how.local != want.local {
			t.Errorf("%s: %+v", variables, how)
		}
	}
}
