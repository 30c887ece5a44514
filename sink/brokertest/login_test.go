package brokertest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

// writeCertificate writes a new certificate for 127.0.0.1 and the user guest, with its key, to
// file. It returns a server configuration that presents the certificate and requires it from
// clients.
func writeCertificate(t *testing.T, file string) *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	authority := &x509.Certificate{Subject: pkix.Name{CommonName: "authority"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	leaf := &x509.Certificate{Subject: pkix.Name{CommonName: "guest"}, NotBefore: authority.NotBefore, NotAfter: authority.NotAfter, IPAddresses: []net.IP{{127, 0, 0, 1}}}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})
	for _, c := range []*x509.Certificate{leaf, authority} {
		signed, err := x509.CreateCertificate(rand.Reader, c, authority, key.Public(), key)
		must(t, err)
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})...)
	}
	must(t, os.WriteFile(file, text, 0o600))
	pair, err := tls.X509KeyPair(text, text)
	must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, ClientCAs: x509.NewCertPool(), ClientAuth: tls.RequireAndVerifyClientCert}
	config.ClientCAs.AppendCertsFromPEM(text)
	return config
}

// terminateTLS passes connections from an address on to a server, as a load balancer does.
func terminateTLS(t *testing.T, address, server string, config *tls.Config) {
	listener, err := tls.Listen("tcp", address, config)
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	pump := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			if behind, err := net.Dial("tcp", server); err == nil {
				go pump(client, behind)
				go pump(behind, client)
			}
		}
	}()
}

// renewedFiles rotates the password, the CA certificate and the client certificate while a sink is
// open.
func renewedFiles(t *testing.T, name string, b *Broker) {
	if name == "nats" && b.nats == nil {
		tier.Elsewhere(t, "on the NATS server in this process, which has TLS")
	}
	certificate := filepath.Join(t.TempDir(), "pem")
	password := filepath.Join(t.TempDir(), "password")
	writeCertificate(t, certificate)
	must(t, os.WriteFile(password, []byte("expired"), 0o600))
	front := fmt.Sprint("127.0.0.1:", freePort(t))
	s := openUnchecked(t, map[string]string{
		"kafka": "kafkas://outbox@" + b.server, "nats": "tls://outbox@" + b.server, "redis": "rediss://outbox@" + front,
		// The first host is unavailable, and has a different name.
		"rabbitmq": fmt.Sprintf("amqps://guest@localhost:%d,%s", freePort(t), front),
	}[name]+fmt.Sprintf("?ca-file=%s&cert-file=%[1]s&key-file=%[1]s&password-file=%s", certificate, password))
	briefly, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if s.(sink.Checker).Check(briefly) == nil {
		t.Error("Check succeeded, want an error: the broker offers no TLS yet")
	}
	config := writeCertificate(t, certificate)
	must(t, os.WriteFile(password, []byte("guest\n"), 0o600))
	terminateTLS(t, front, b.server, config)
	if name != "rabbitmq" {
		restart := func(password string, config *tls.Config) {
			b.Stop()
			b.Password = password
			b.secure = config
			b.Start()
		}
		restart("guest", config)
		defer restart("", nil)
	}
	sendUntilTaken(t, s, newEvent("customer"))
}

// RabbitMQ is killed, and the sink logs in again by its certificate alone.
func TestOutagesLoginByCertificate(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "pem")
	port := freePort(t)
	writeCertificate(t, file)
	b := startRabbitMQWith(t, fmt.Sprintf(`listeners.ssl.1 = 127.0.0.1:%d
ssl_options.cacertfile = %s
ssl_options.certfile = %[2]s
ssl_options.keyfile = %[2]s
ssl_options.verify = verify_peer
ssl_cert_login_from = common_name
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL`, port, file), "rabbitmq_auth_mechanism_ssl")
	s := openUnchecked(t, fmt.Sprintf("amqps://nobody@127.0.0.1:%d?create=true&sasl=external&ca-file=%s&cert-file=%[2]s&key-file=%[2]s", port, file))
	sendUntilTaken(t, s, newEvent("order"))
	b.Stop()
	b.Start()
	sendUntilTaken(t, s, newEvent("order"))
}
