package brokertest

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/sink"
)

// documentedUsers returns a block of the section "Privileges" by its language.
func documentedUsers(t *testing.T, language string) string {
	t.Helper()
	block := documented.Code(t, "../../docs/brokers.md")["Privileges"][language]
	if block == "" {
		t.Fatalf("docs/brokers.md has no privileges in the language %q", language)
	}
	return block
}

// sendAndReceive sends events to an inbox whose database fails halfway. A second inbox must receive
// exactly the events that the first did not store. No warning about the broker may be logged.
func sendAndReceive(t *testing.T, sender, inbox string) {
	t.Helper()
	const half = 50
	events := numbered(2*half, 5, "order")
	s, sent := openWith(t, sender, schemes...)
	first := receive(t, inbox)
	// RabbitMQ accepts the event once the inbox has bound its queue.
	sendUntilTaken(t, s, events[0])
	must(t, s.(sink.Checker).Check(t.Context()))
	must(t, cmp.Or(sendAll(t, s, events[1:half]...)...))
	first.await(t, half)
	first.refuse()
	must(t, cmp.Or(sendAll(t, s, events[half:]...)...))
	first.log.await(t, "store_failed")
	first.end()

	second := receive(t, inbox)
	second.await(t, half)
	second.end()
	for _, r := range []*receiver{first, second} {
		r.checkOrder(t)
		if len(r.log.warnings(time.Time{})) != r.log.count("store_failed") {
			t.Errorf("the inbox has logged %v, want no warning but store_failed: its privileges suffice", r.log.lines)
		}
	}
	if id := events[half-1].PublicID.String(); second.ids[id] {
		t.Errorf("the second inbox got event %s again, want it acknowledged by the first", id)
	}
	if len(sent.lines) > 0 {
		t.Errorf("the sender has logged %v, want nothing: its privileges suffice", sent.lines)
	}
}

func TestKafkaPrivileges(t *testing.T) {
	t.Parallel()
	server := startKafkaWithUsers(t)
	sendAndReceive(t, "kafka://sender:secret@"+server, "kafka://inbox:secret@"+server+"?group=billing")
}

// startKafkaWithUsers returns the address of a broker with the topic of orders.
func startKafkaWithUsers(t *testing.T) string {
	may := func(do kmsg.ACLOperation, resource kmsg.ACLResourceType, name string) kfake.ACL {
		return kfake.ACL{Resource: resource, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: do, Allow: true}
	}
	const topic = "outbox.event.order"
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(freePort(t)), kfake.SeedTopics(1, topic), kfake.EnableSASL(), kfake.EnableACLs(),
		kfake.User("PLAIN", "sender", "secret", may(kmsg.ACLOperationWrite, kmsg.ACLResourceTypeTopic, topic)),
		kfake.User("PLAIN", "inbox", "secret", may(kmsg.ACLOperationRead, kmsg.ACLResourceTypeTopic, topic), may(kmsg.ACLOperationRead, kmsg.ACLResourceTypeGroup, "billing")))
	must(t, err)
	t.Cleanup(cluster.Close)
	return cluster.ListenAddrs()[0]
}

// startNATSWithUsers runs a server that has the stream OUTBOX.
func startNATSWithUsers(t *testing.T, users string) *Broker {
	b := startNATS(t)
	b.Allow(t, "*")
	b.Stop()
	b.settings = users
	b.Start()
	return b
}

func TestNATSPrivileges(t *testing.T) {
	t.Parallel()
	b := startNATSWithUsers(t, documentedUsers(t, "conf"))
	sendAndReceive(t, "nats://sender:secret@"+b.server, "nats://inbox:secret@"+b.server+"?group=billing")
}

func TestNATSPrivilegesToCreate(t *testing.T) {
	t.Parallel()
	b := startNATS(t)
	b.Stop()
	b.settings = strings.Replace(documentedUsers(t, "conf"), `"outbox.event.>"`, `["outbox.event.>", "$JS.API.STREAM.NAMES", "$JS.API.STREAM.CREATE.OUTBOX"]`, 1)
	b.Start()
	must(t, open(t, "nats://sender:secret@"+b.server+"?create=true").Handle(t.Context(), newEvent("order")))
}

// The server does not answer a forbidden request. The inbox's log names the subject.
func TestNATSInboxLacksAPrivilege(t *testing.T) {
	t.Parallel()
	for _, subject := range []string{"$JS.API.STREAM.NAMES", "$JS.API.CONSUMER.CREATE", "$JS.API.CONSUMER.MSG.NEXT", "$JS.ACK"} {
		b := startNATSWithUsers(t, strings.Replace(documentedUsers(t, "conf"), subject, "other", 1))
		sendUntilTaken(t, open(t, "nats://sender:secret@"+b.server), newEvent("order"))
		r := receive(t, "nats://inbox:secret@"+b.server+"?group=billing")
		r.log.await(t, "broker_away")
		r.end()
		if reason := r.log.warnings(time.Time{})[0].Error; !strings.Contains(reason, subject) {
			t.Errorf("without %s, the log says: %s", subject, reason)
		}
	}
}

// addRedisUsers creates the documented users, with more rules for each.
func addRedisUsers(t *testing.T, b *Broker, more string) {
	t.Helper()
	for line := range strings.Lines(documentedUsers(t, "redis")) {
		words := strings.Fields(line + " " + more)
		must(t, redisClient(t, b).ACLSetUser(t.Context(), words[2], words[3:]...).Err())
	}
}

func TestRedisPrivileges(t *testing.T) {
	t.Parallel()
	t.Run("inbox", func(t *testing.T) {
		t.Parallel()
		b := startRedis(t)
		addRedisUsers(t, b, "")
		awaitAnswer(t, b, "OK", "xgroup", "create", "outbox.event.order", "other", "0", "mkstream")
		sendAndReceive(t, "redis://sender:secret@"+b.server, "redis://inbox:secret@"+b.server+"?group=billing")
	})
	t.Run("reader", func(t *testing.T) {
		t.Parallel()
		b := startRedis(t)
		addRedisUsers(t, b, "")
		reader := "redis://reader:secret@" + b.server + "?group=billing&stream=outbox.event.order"
		early := receive(t, reader)
		early.log.await(t, "broker_away")
		early.end()
		if reason := early.log.warnings(time.Time{})[0].Error; !strings.Contains(reason, "create the group billing") {
			t.Errorf("without the group, the log says: %s", reason)
		}
		awaitAnswer(t, b, "OK", "xgroup", "create", "outbox.event.order", "billing", "0", "mkstream")
		sendAndReceive(t, "redis://sender:secret@"+b.server, reader)
	})
}

// startRabbitMQWithUsers runs a broker with two more virtual hosts. The documented users work in
// "least", which has the exchange outbox. In "quorum", queues are quorum queues by default.
func startRabbitMQWithUsers(t *testing.T) *Broker {
	type object = map[string]string
	users := []object{{"name": "guest", "password": "guest", "tags": ""}}
	var permissions []object
	for _, host := range []string{"/", "least", "quorum"} {
		permissions = append(permissions, object{"user": "guest", "vhost": host, "configure": ".*", "write": ".*", "read": ".*"})
	}
	const more = `rabbitmqctl set_permissions creator '^made$' '^made$' '^$'`
	for line := range strings.Lines(documentedUsers(t, "") + more) {
		words := strings.Fields(strings.ReplaceAll(line, "'", ""))
		users = append(users, object{"name": words[2], "password": "secret", "tags": ""})
		permissions = append(permissions, object{"user": words[2], "vhost": "least", "configure": words[3], "write": words[4], "read": words[5]})
	}
	definitions, err := json.Marshal(map[string]any{
		"users": users, "permissions": permissions,
		"vhosts": json.RawMessage(`[{"name": "/"}, {"name": "least"},
			{"name": "quorum", "default_queue_type": "quorum", "metadata": {"default_queue_type": "quorum"}}]`),
		"exchanges": json.RawMessage(`[{"name": "outbox", "vhost": "least", "type": "topic", "durable": true, "auto_delete": false, "arguments": {}}]`),
	})
	must(t, err)
	file := filepath.Join(t.TempDir(), "definitions.json")
	must(t, os.WriteFile(file, definitions, 0o600))
	return startRabbitMQWith(t, "load_definitions = "+file, "")
}

func rabbitMQPrivileges(t *testing.T, b *Broker) {
	at := ":secret@" + b.server + "/least?group=billing"
	sendAndReceive(t, "amqp://sender"+at, "amqp://inbox"+at)
	operator := amqpChannelIn(t, b, "least")
	declareBilling(t, operator, singleConsumer)
	sendAndReceive(t, "amqp://sender"+at, "amqp://reader"+at+"&key=&exchange=missing")

	creator := open(t, "amqp://creator"+at+"&exchange=made&create=exchange")
	wantError(t, creator.Handle(t.Context(), newEvent("order")), "no queue gets")

	binding := receive(t, "amqp://reader"+at)
	binding.log.await(t, "broker_away")
	if reason := binding.log.warnings(time.Time{})[0].Error; !strings.Contains(reason, "add an empty ?key=") {
		t.Errorf("without the permission to bind, the log says %q, want the advice to add an empty ?key=", reason)
	}
}

// declareBilling recreates the queue billing, and binds it to the exchange outbox.
func declareBilling(t *testing.T, operator *amqp.Channel, args amqp.Table) {
	t.Helper()
	_, err := operator.QueueDelete("billing", false, false, false)
	must(t, err)
	_, err = operator.QueueDeclare("billing", true, false, false, false, args)
	must(t, err)
	must(t, operator.QueueBind("billing", "#", "outbox", false, nil))
}
