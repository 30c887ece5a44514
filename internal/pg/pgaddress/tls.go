package pgaddress

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
)

// sslModes are ordered from the weakest to the strictest.
var sslModes = []string{"", "disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

const javaFactory = "org.postgresql.ssl."

// tlsOptions maps each value of other clients' TLS options to the minimum sslmode that it requires.
var tlsOptions = []struct {
	name  string
	modes map[string]string
}{
	{"ssl", map[string]string{
		"true": "require", "1": "verify-full", "false": "", "0": "", "no-verify": "require",
		"disable": "disable", "allow": "allow", "prefer": "prefer", "require": "require", "verify-ca": "verify-ca", "verify-full": "verify-full",
	}},
	{"requiressl", map[string]string{"1": "require", "0": ""}},
	{"sslaccept", map[string]string{"strict": "verify-full", "accept_invalid_certs": ""}},
	{"sslfactory", map[string]string{
		javaFactory + "defaultjavasslfactory": "verify-full", javaFactory + "libpqfactory": "", javaFactory + "nonvalidatingfactory": "",
	}},
}

// translateTLS sets sslmode to the strictest mode that an option asks for.
func (q *query) translateTLS(jdbc bool) error {
	if q.get("sslaccept") != "" && q.get("sslcert") != "" && q.get("sslkey")+q.get("sslrootcert") == "" {
		q.add("sslrootcert", q.take("sslcert")) // Prisma calls the root certificate sslcert.
	}
	mode := strings.ToLower(q.get("sslmode"))
	switch {
	case mode == "no-verify":
		mode = "require"
	case mode == "" && jdbc && strings.EqualFold(q.get("ssl"), "true") && q.get("sslfactory") != javaFactory+"NonValidatingFactory":
		mode = "verify-full" // libpq does not verify for ssl=true, but JDBC does
	}

	modeRequested := false
	for _, option := range tlsOptions {
		if option.name == "ssl" && q.get("ssl") == "true" && !jdbc {
			continue // pgx handles ssl=true itself.
		}
		for _, value := range q.all(option.name) {
			minimum, known := option.modes[strings.ToLower(value)]
			if !known {
				return fmt.Errorf("this value of the option %s is not supported: use sslmode and sslrootcert", option.name)
			}
			if rank := slices.Index(sslModes, mode); rank >= 0 && rank < slices.Index(sslModes, minimum) {
				mode = minimum
			}
			modeRequested = modeRequested || minimum != ""
		}
		q.take(option.name)
	}
	if modeRequested || mode != strings.ToLower(q.get("sslmode")) || jdbc && mode != "" {
		q.take("sslmode")
		q.add("sslmode", mode)
	}
	return nil
}

var tlsVersions = map[string]uint16{
	"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
}

// limitTLSVersions implements libpq's ssl_min_protocol_version and ssl_max_protocol_version, but
// never allows a version below TLS 1.2.
func limitTLSVersions(c *pgconn.Config, from, to string) error {
	oldest, knownFrom := tlsVersions[strings.ToLower(from)]
	newest, knownTo := tlsVersions[strings.ToLower(to)]
	if !knownFrom || !knownTo {
		return errors.New("ssl_min_protocol_version and ssl_max_protocol_version take a version such as TLSv1.3")
	}
	for _, host := range append([]*pgconn.FallbackConfig{{TLSConfig: c.TLSConfig}}, c.Fallbacks...) {
		if host.TLSConfig != nil {
			host.TLSConfig.MinVersion = max(oldest, tls.VersionTLS12)
			host.TLSConfig.MaxVersion = newest
		}
	}
	return nil
}
