package brokertest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink/brokertest/kraft"
)

// Each login works for the sink and the inbox, with and without TLS, under the documented ACLs.
func TestRealKafkaLogins(t *testing.T) {
	tier.In(t, tier.Kafka, tier.Brokers)
	t.Parallel()
	for _, protocol := range []string{"SASL_PLAINTEXT", "SASL_SSL", "SSL"} {
		t.Run(protocol, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "pem")
			c := realKafka(t, kraft.Options{Settings: append(tlsSettings(t, writeCertificate(t, file)),
				"listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,LOGIN:"+protocol,
				"sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
				`listener.name.login.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_guest="secret";`,
				"ssl.principal.mapping.rules=RULE:^CN=(.*)$/$1/",
			)})
			c.setPassword(t, "guest", "secret", kadm.ScramSha256)
			c.setPassword(t, "guest", "secret", kadm.ScramSha512)
			files := fmt.Sprintf("&ca-file=%s&cert-file=%[1]s&key-file=%[1]s", file)
			format := map[string]string{
				"SASL_PLAINTEXT": "kafka://guest:secret@%s/%s?sasl=%[2]s",
				"SASL_SSL":       "kafkas://guest:secret@%s/%s?sasl=%[2]s" + files,
				"SSL":            "kafkas://%s/%s?create=false" + files,
			}[protocol]
			logins := []string{"plain", "scram-sha-256", "scram-sha-512"}
			if protocol == "SSL" {
				logins = []string{"certificate"}
			}

			for _, login := range logins {
				address := fmt.Sprintf(format, c.Brokers[0].LoginAddress, login)
				c.createTopic(t, login, 2)
				c.grant(t, acl("guest", kadm.OpWrite).Topics(login))
				sendAsWorker(t, open(t, address), numbered(20, 5, "order"))
				c.revoke(t, acl("guest", kadm.OpWrite).Topics(login))
				c.grant(t, acl("guest", kadm.OpRead).Topics(login).Groups(login))
				r := receive(t, address+"&group="+login)
				r.await(t, 20)
				r.checkOrder(t)
				if protocol != "SSL" {
					wantNotReady(t, strings.Replace(address, "secret", "wrong", 1), "the broker refuses the login")
				}
			}
			wantNotReady(t, "kafka://"+c.Brokers[0].LoginAddress, "TLS")
		})
	}
}

// An error names its cause, and the sink works again once the operator has removed that cause.
func TestRealKafkaErrors(t *testing.T) {
	tier.In(t, tier.Kafka, tier.Brokers)
	t.Parallel()
	c := realKafka(t, kraft.Options{Settings: []string{"auto.create.topics.enable=false"}})
	node := c.Brokers[0]
	c.createTopic(t, "shop.order", 2)
	address := c.addUser(t, "shop", "shop.{aggregate_type}")

	wantNotReady(t, address, "may not access any existing topic shop.*")
	wantNotReady(t, strings.TrimSuffix(address, "?sasl=scram-sha-512"), "set ?sasl=")
	wantNotReady(t, "kafka://shop:secret@"+node.Address, "expects no login")
	c.grant(t, acl("shop", kadm.OpAll).Topics("shop.").Groups("shop.").ResourcePatternType(kadm.ACLPatternPrefixed))

	t.Run("the first broker hangs", func(t *testing.T) {
		hung := netcut.New(t, "tcp", node.Address)
		hung.Blackhole()
		wantReady(t, "kafka://"+hung.Addr()+","+node.Address+"/shop.order", "min.insync.replicas")
	})
	t.Run("printed commands", func(t *testing.T) {
		_, err := dryRun(t, c.url("first.{aggregate_type}"))
		c.runPrinted(t, err)
		c.awaitPartitions(t, "first.order", 4)

		s := open(t, address+"&create=true")
		c.runPrinted(t, awaitFailure(t, s, "invoice", dispatch.ScopeDestination, "auto.create.topics.enable"))
		sendUntilTaken(t, s, newEvent("invoice"))
	})

	s := open(t, address)
	sendUntilTaken(t, s, newEvent("order"))
	r := receive(t, address+"&group=shop.billing")
	r.await(t, len(c.read(t, "shop.")))
	node.Stop()
	awaitFailure(t, s, "order", dispatch.ScopeReceiver, "connection refused")

	nowhere := fmt.Sprint("127.0.0.1:", freePort(t))
	right := node.Settings
	node.Settings = append(node.Settings, "advertised.listeners=OPEN://"+node.Address+",LOGIN://"+nowhere)
	node.Start()
	wantNotReady(t, address, "advertised address "+nowhere)
	misled := openUnchecked(t, address)
	awaitFailure(t, misled, "order", dispatch.ScopeReceiver, "advertised address "+nowhere)

	node.Stop()
	node.Settings = right
	node.Start()
	sendUntilTaken(t, s, newEvent("order"))
	sendUntilTaken(t, misled, newEvent("order"))
	r.await(t, len(c.read(t, "shop.")))
	for _, line := range r.log.warnings(time.Time{}) {
		if strings.Contains(line.Error, "the broker refuses the login") {
			t.Errorf("the password is right: %v", line)
		}
	}
}

// runPrinted runs the command at the end of an error, as the user shop if it needs a login.
func (c cluster) runPrinted(t *testing.T, failure error) {
	t.Helper()
	_, args, _ := strings.Cut(fmt.Sprint(failure), "kafka-topics.sh ")
	cmd := c.Java("org.apache.kafka.tools.TopicCommand", strings.Fields(args)...)
	cmd.Dir = t.TempDir()
	must(t, os.WriteFile(filepath.Join(cmd.Dir, "admin.properties"), []byte(`security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="shop" password="secret";`), 0o600))
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", failure, err, output)
	}
}
