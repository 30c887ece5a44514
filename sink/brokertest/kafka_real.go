package brokertest

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/outbox/outbox/sink/brokertest/kraft"
)

// RealKafka runs one broker of Apache Kafka until the test ends. It cannot be filled.
func RealKafka(t testing.TB, o kraft.Options) *Broker {
	const protocols = "listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:"
	o.Settings = append(o.Settings, protocols+"PLAINTEXT", "authorizer.class.name=",
		// A killed broker can register again only when its previous session has expired.
		"broker.session.timeout.ms=4000", "broker.heartbeat.interval.ms=500")
	cluster := kraft.Start(t, o)
	node := cluster.Brokers[0]
	settings := slices.Clip(node.Settings)

	b := &Broker{
		server:  node.LoginAddress,
		Address: "kafka://" + node.LoginAddress + "/outbox.event.{aggregate_type}?create=true",
		Stop:    node.Kill,
		Freeze:  node.Freeze,
		Thaw:    node.Thaw,
		Allow:   func(t testing.TB, aggregateTypes ...string) { createTopics(t, node.Address, aggregateTypes) },
		Read:    func(t testing.TB) []Message { return readKafka(t, node.Address, "outbox.event.") },
	}
	b.Start = func() {
		node.Settings = append(settings, "advertised.listeners=OPEN://"+node.Address+",LOGIN://"+cmp.Or(b.advertised, b.server))
		protocol := "PLAINTEXT"
		if b.secure != nil {
			protocol = "SSL"
			node.Settings = append(node.Settings, tlsSettings(t, b.secure)...)
		}
		if b.Password != "" {
			protocol = "SASL_" + protocol
			const jaas = "listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_outbox=%q;"
			node.Settings = append(node.Settings, "sasl.enabled.mechanisms=PLAIN", fmt.Sprintf(jaas, b.Password))
		}
		node.Settings = append(node.Settings, protocols+protocol)
		node.Start()
	}
	return b
}

// tlsSettings makes the listener LOGIN present the first certificate chain of config, and require
// a client certificate from the same authority.
func tlsSettings(t testing.TB, config *tls.Config) []string {
	key, err := x509.MarshalPKCS8PrivateKey(config.Certificates[0].PrivateKey)
	must(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
	for _, certificate := range config.Certificates[0].Certificate {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})...)
	}
	file := filepath.Join(t.TempDir(), "broker.pem")
	must(t, os.WriteFile(file, text, 0o600))
	return []string{
		"ssl.keystore.type=PEM", "ssl.keystore.location=" + file,
		"ssl.truststore.type=PEM", "ssl.truststore.location=" + file,
		"listener.name.login.ssl.client.auth=required",
	}
}
