package telemetry

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

// transport is how spans travel to the collector.
type transport string

const (
	encrypted transport = "TLS"
	plainText transport = "plain text"
	off       transport = "tracing is off, with a warning"
)

var protocols = []string{"grpc", "http/protobuf", "http/json"}

// export sends one span, and abandons it at the end of the test. It returns the warnings of the
// set-up, and whether tracing is on.
func export(t *testing.T, variables string) (warnings []error, on bool) {
	t.Helper()
	notify := func(change string, err error) {
		if change == "traces_setting_ignored" {
			warnings = append(warnings, err)
		}
	}
	traces := open(t, notify, strings.Fields(variables)...)
	if traces != nil {
		// The context is done by then, so the exporter abandons its retries.
		t.Cleanup(func() { _ = traces.exporter.Shutdown(t.Context()) })
	}
	return warnings, traces != nil
}

// transportOf exports a span to a listener, whose address replaces HOST in variables, and whose
// port replaces PORT.
func transportOf(t *testing.T, variables string) (transport, []error) {
	t.Helper()
	collector, err := net.Listen("tcp", "127.0.0.1:0")
	expect.NoError(t, err)
	defer collector.Close()
	address := collector.Addr().String()
	_, port, _ := strings.Cut(address, ":")
	warnings, on := export(t, strings.NewReplacer("HOST", address, "PORT", port).Replace(variables))
	if !on {
		expect.Equal(t, "warnings", len(warnings), 1)
		return off, nil
	}

	conn, err := collector.Accept()
	expect.NoError(t, err)
	defer conn.Close()
	var first [1]byte
	_, err = conn.Read(first[:])
	expect.NoError(t, err)
	const tlsHandshake = 0x16
	if first[0] == tlsHandshake {
		return encrypted, warnings
	}
	return plainText, warnings
}

// https://opentelemetry.io/docs/specs/otel/protocol/exporter/#configuration-options
func TestSchemeDecidesOnTLS(t *testing.T) {
	for _, c := range []struct {
		endpoint, insecure string
		grpc, http         transport
	}{
		{"https://HOST", "", encrypted, encrypted},
		{"https://HOST", "true", encrypted, encrypted},
		{"https://HOST", "false", encrypted, encrypted},
		{"HTTPS://HOST/x", "True", encrypted, encrypted},
		{"http://HOST", "", plainText, plainText},
		{"http://HOST", "true", plainText, plainText},
		{"http://HOST", "false", plainText, plainText},
		{"HTTP://HOST", "False", plainText, plainText},
		{"HOST", "", encrypted, off},
		{"HOST", "true", plainText, off},
		{"HOST", "false", encrypted, off},
		{"localhost:PORT", "True", plainText, off},
	} {
		for _, protocol := range protocols {
			want := c.http
			if protocol == "grpc" {
				want = c.grpc
			}
			for _, endpointName := range []string{"ENDPOINT", "TRACES_ENDPOINT"} {
				for _, insecureName := range []string{"INSECURE", "TRACES_INSECURE"} {
					variables := fmt.Sprintf("PROTOCOL=%s %s=%s %s=%s", protocol, endpointName, c.endpoint, insecureName, c.insecure)
					t.Run(variables, func(t *testing.T) {
						got, warnings := transportOf(t, variables)
						expect.Equal(t, "transport", got, want)
						expect.List(t, "warnings", warnings, nil)
					})
				}
			}
		}
	}
}

func TestTLSWithSeveralVariables(t *testing.T) {
	collector := httptest.NewTLSServer(nil)
	collector.Close()
	identity := writeIdentity(t, collector.TLS.Certificates[0])
	for variables, want := range map[string]struct {
		transport transport
		warnings  int
	}{
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true TRACES_INSECURE=false":        {encrypted, 0},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=false TRACES_INSECURE=true":        {plainText, 0},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=maybe":                             {encrypted, 1},
		"ENDPOINT=https://HOST INSECURE=maybe":                                   {encrypted, 1},
		"PROTOCOL=grpc ENDPOINT=http://HOST TRACES_ENDPOINT=HOST":                {encrypted, 0},
		"PROTOCOL=grpc ENDPOINT=HOST TRACES_ENDPOINT=https://HOST INSECURE=true": {encrypted, 0},
		"ENDPOINT=HOST TRACES_ENDPOINT=https://HOST INSECURE=true":               {encrypted, 0},
		"TRACES_PROTOCOL=grpc ENDPOINT=HOST INSECURE=true":                       {plainText, 0},
		"PROTOCOL=grpc TRACES_PROTOCOL=http/json ENDPOINT=HOST INSECURE=true":    {off, 0},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true TRACES_INSECURE=no":           {encrypted, 1},
		"ENDPOINT=http://HOST INSECURE=true TRACES_INSECURE=false HEADERS=k=v":   {off, 0},
		"ENDPOINT=http://HOST INSECURE=false TRACES_INSECURE=true HEADERS=k=v":   {plainText, 0},
		"ENDPOINT=http://HOST INSECURE=0 TRACES_HEADERS=k=v":                     {off, 0},
		"PROTOCOL=grpc ENDPOINT=http://HOST TRACES_INSECURE=no HEADERS=k=v":      {off, 0},

		// Whoever sets a certificate expects TLS, even if its file cannot be read.
		"PROTOCOL=grpc ENDPOINT=http://HOST CERTIFICATE=PEM":                              {encrypted, 0},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true TRACES_CERTIFICATE=PEM":                {encrypted, 0},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true CLIENT_CERTIFICATE=PEM CLIENT_KEY=PEM": {encrypted, 0},
		"ENDPOINT=https://HOST CERTIFICATE=PEM.missing":                                   {encrypted, 1},
		"PROTOCOL=grpc ENDPOINT=http://HOST CERTIFICATE=PEM.missing":                      {encrypted, 1},
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true TRACES_CLIENT_CERTIFICATE=PEM":         {encrypted, 0},
		"ENDPOINT=http://HOST CERTIFICATE=PEM.missing":                                    {off, 0},
		"ENDPOINT=http://HOST CLIENT_KEY=PEM":                                             {off, 0},
		"ENDPOINT=http://HOST CERTIFICATE=PEM":                                            {off, 0},
	} {
		t.Run(variables, func(t *testing.T) {
			got, warnings := transportOf(t, strings.ReplaceAll(variables, "PEM", identity))
			expect.Equal(t, "transport", got, want.transport)
			expect.Equal(t, "warnings", len(warnings), want.warnings)
		})
	}
}

// The SDK would send spans to its default collector in place of an address that it cannot parse.
func TestMalformedAddressOfGRPCTurnsTracingOff(t *testing.T) {
	t.Parallel()
	for _, endpoint := range []string{"collector", ":4317", "collector:", "collector:otlp", "collector:4317/x", "ann:sesame@collector:4317", "grpc://collector:4317"} {
		environ := []string{"OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "OTEL_EXPORTER_OTLP_ENDPOINT=" + endpoint}
		c := readConfig(cli.NewApp(nil, environ, nil, nil, nil).Env)
		if c.protocol != "" || len(c.ignored) != 1 || strings.Contains(c.ignored[0].Error(), "sesame") {
			t.Errorf("%s: got %+v, want no protocol and one warning without the password", endpoint, c)
		}
	}
}

func TestKeyReachesTheCollector(t *testing.T) {
	for variables, wantTLS := range map[string]bool{
		"PROTOCOL=grpc ENDPOINT=HOST INSECURE=true":                                                                      false,
		"PROTOCOL=grpc ENDPOINT=HOST CERTIFICATE=PEM CLIENT_CERTIFICATE=PEM CLIENT_KEY=PEM":                              true,
		"PROTOCOL=grpc ENDPOINT=https://HOST INSECURE=true CERTIFICATE=PEM CLIENT_CERTIFICATE=PEM CLIENT_KEY=PEM":        true,
		"ENDPOINT=https://HOST INSECURE=true TRACES_CERTIFICATE=PEM TRACES_CLIENT_CERTIFICATE=PEM TRACES_CLIENT_KEY=PEM": true,
	} {
		t.Run(variables, func(t *testing.T) {
			keys := make(chan string, 1)
			collector := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				keys <- r.Header.Get("Key")
			}))
			defer collector.Close()
			given := strings.ReplaceAll(variables, "HOST", collector.Listener.Addr().String())
			if wantTLS {
				collector.EnableHTTP2 = true
				collector.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
				collector.StartTLS()
				given = strings.ReplaceAll(given, "PEM", writeIdentity(t, collector.TLS.Certificates[0]))
			} else {
				collector.Config.Protocols = new(http.Protocols)
				collector.Config.Protocols.SetUnencryptedHTTP2(true)
				collector.Start()
			}
			warnings, _ := export(t, "HEADERS=key=sesame "+given)
			expect.NoError(t, errors.Join(warnings...))
			expect.Equal(t, "key", <-keys, "sesame")
		})
	}
}

// writeIdentity returns a PEM file with a certificate and its key.
func writeIdentity(t *testing.T, identity tls.Certificate) string {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(identity.PrivateKey)
	expect.NoError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: identity.Certificate[0]})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	file := filepath.Join(t.TempDir(), "identity.pem")
	expect.NoError(t, os.WriteFile(file, text, 0o600))
	return file
}
