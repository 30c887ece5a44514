package pgsession_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// tlsServer starts a server that speaks TLS 1.2 at most. Its certificate is for db.test.
func tlsServer(t *testing.T) (port, certificate string) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	template := &x509.Certificate{DNSNames: []string{"db.test"}, NotAfter: time.Now().Add(time.Hour)}
	signed, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)

	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	port = strconv.Itoa(int(netip.MustParseAddrPort(address).Port()))
	server := pgtest.Cluster(t, func(o *temppg.Options) { // a Unix socket has no TLS
		o.Settings = map[string]string{"listen_addresses": "127.0.0.1", "port": port}
	})
	conn, err := pgx.Connect(t.Context(), server.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	certificate = filepath.Join(server.DataDir(), "server.crt")
	for _, sql := range []string{
		// The server must own its key file, so let it write the file.
		"SELECT lo_from_bytea(1, '" + string(both) + "')", "SELECT lo_export(1, 'server.crt')",
		"ALTER SYSTEM SET ssl = on", "ALTER SYSTEM SET ssl_key_file = 'server.crt'", "ALTER SYSTEM SET ssl_max_protocol_version = 'TLSv1.2'",
	} {
		if _, err := conn.Exec(t.Context(), sql); err != nil {
			t.Error(err)
		}
	}
	if err := errors.Join(conn.Close(t.Context()), os.Chmod(certificate, 0o600), server.Restart(t.Context(), temppg.Fast)); err != nil {
		t.Fatal(err)
	}
	return port, certificate
}

func TestAddressesOfFrameworks(t *testing.T) {
	t.Parallel()
	port, certificate := tlsServer(t)
	fill := strings.NewReplacer("CERT", certificate,
		"NUMBER", "postgres@127.0.0.1:"+port+"/postgres?",
		"NAME", "postgres@db.test:"+port+"/postgres?hostaddr=127.0.0.1&",
		"KEYWORDS", "host=127.0.0.1 user=postgres dbname=postgres port="+port)
	for address, refusal := range map[string]string{
		`"postgresql://NUMBERschema=public&pgbouncer=true&connection_limit=5"`:      "",
		"postgres://NUMBERpool=5&serverVersion=15&charset=utf8":                     "",
		"postgresql+asyncpg://NUMBERssl=require":                                    "",
		"KEYWORDS keepalives=1 gssencmode=disable ssl_min_protocol_version=TLSv1.2": "",
		"jdbc:postgresql://NAMEssl=true&sslrootcert=CERT&ApplicationName=a+b":       "",
		"postgresql://NAMEsslaccept=strict&sslcert=CERT":                            "",

		"jdbc:postgresql://NAMEssl=true":                            "certificate",
		"postgresql://NUMBERsslaccept=strict&sslcert=CERT&ssl=true": "certificate",
		"postgresql://NUMBERsslmode=require&sslcert=CERT":           "sslrootcert",
		"KEYWORDS sslmode=require ssl_min_protocol_version=TLSv1.3": "protocol version",
		"KEYWORDS keepalives= sslmode=verify-full":                  "keepalives",
		"KEYWORDS sslcrl=sesame":                                    "sslcrl asks for security",
		"postgres://NUMBERsslidentity=sesame":                       "sslidentity asks for security",
		"postgres://NUMBERsslmod=require":                           "sslmod",
		"jdbc:postgresql://NUMBERgssEncMode=require":                "gssEncMode asks for security",
		"jdbc:postgresql://NUMBERsslfactory=sesame":                 "sslfactory",
		"jdbc:postgresql://NUMBERsslMode=disable&sslmode=require":   "contradict",
	} {
		config, err := pgsession.ParseAddress(fill.Replace(address))
		if err == nil {
			var conn *pgx.Conn
			conn, err = pgx.ConnectConfig(t.Context(), config.ConnConfig)
			if err == nil {
				err = conn.Close(t.Context())
			}
		}
		if said := fmt.Sprint(err); (err == nil) != (refusal == "") || !strings.Contains(said, refusal) || strings.Contains(said, "sesame") {
			t.Errorf("%s: %v, want %q", address, err, refusal)
		}
	}
}

func TestNoSettingOfTheServerIsPassedOver(t *testing.T) {
	t.Parallel()
	rows, _ := pgtest.EmptyDatabase(t).Pool.Query(t.Context(), "SELECT name FROM pg_settings WHERE context ~ 'user|backend'")
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil || len(names) == 0 {
		t.Fatal(names, err)
	}
	for _, name := range names {
		if config, err := pgsession.ParseAddress(plain + "&" + name + "=1"); err != nil || config.ConnConfig.RuntimeParams[name] == "" {
			t.Errorf("%s is lost: %v", name, err)
		}
	}
}
