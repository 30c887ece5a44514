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

// demands are the options of other clients, with the sslmode that each value asks for at least.
var demands = []struct {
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
		q.add("sslrootcert", q.take("sslcert")) // Prisma's name for it
	}
	mode := strings.ToLower(q.get("sslmode"))
	switch {
	case mode == "no-verify":
		mode = "require"
	case mode == "" && jdbc && strings.EqualFold(q.get("ssl"), "true") && q.get("sslfactory") != javaFactory+"NonValidatingFactory":
		mode = "verify-full" // libpq does not verify for ssl=true, but JDBC does
	}
	asked := false
	for _, d := range demands {
		if d.name == "ssl" && q.get("ssl") == "true" && !jdbc {
			continue // pgx knows it
		}
		for _, value := range q.all(d.name) {
			least, known := d.modes[strings.ToLower(value)]
			if !known {
				return fmt.Errorf("this value of the option %s is not supported: use sslmode and sslrootcert", d.name)
			}
			if now := slices.Index(sslModes, mode); now >= 0 && now < slices.Index(sslModes, least) {
				mode = least
			}
			asked = asked || least != ""
		}
		q.take(d.name)
	}
	if asked || mode != strings.ToLower(q.get("sslmode")) || jdbc && mode != "" {
		q.take("sslmode")
		q.add("sslmode", mode)
	}
	return nil
}

var tlsVersions = map[string]uint16{
	"": 0, "tlsv1": tls.VersionTLS10, "tlsv1.1": tls.VersionTLS11, "tlsv1.2": tls.VersionTLS12, "tlsv1.3": tls.VersionTLS13,
}

// limitVersions obeys libpq's bounds of the version of TLS, but never goes below 1.2.
func limitVersions(c *pgconn.Config, from, to string) error {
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
