package brokertest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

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
		Read:    func(t testing.TB) []Message { return readKafka(t, node.Address, "outbox.event.") },
	}
	b.Start = func() {
		node.Settings = append(settings, "advertised.listeners=OPEN://"+node.Address+",LOGIN://"+cmp.Or(b.advertised, b.server))
		if b.Password != "" {
			const jaas = "listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_outbox=%q;"
			node.Settings = append(node.Settings, protocols+"SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN", fmt.Sprintf(jaas, b.Password))
		}
		node.Start()
	}
	b.Allow = func(t testing.TB, aggregateTypes ...string) { // Existing topics are kept.
		t.Helper()
		for _, name := range aggregateTypes {
			_, err := cluster.Admin.CreateTopic(t.Context(), -1, -1, nil, "outbox.event."+name)
			if !errors.Is(err, kerr.TopicAlreadyExists) {
				must(t, err)
			}
		}
	}
	return b
}
