package brokertest

import (
	"net"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/rabbitmq"
)

// RabbitMQ is slow to start, so these subtests share one server.
func TestOutagesMendedRabbitMQ(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	b := startRabbitMQWithUsers(t)
	for _, c := range []permissionCase{
		{"sender", "write", "access to exchange 'outbox'"},
		{"inbox", "read", "ACCESS_REFUSED"},
	} {
		t.Run(c.user+" "+c.lacks, func(t *testing.T) {
			declareBilling(t, amqpChannelIn(t, b, "least"), singleConsumer)
			permit := func(pattern string) {
				may := map[string]string{"write": ".*", "read": ".*"}
				may[c.lacks] = pattern
				b.control(t, "set_permissions", "-p", "least", c.user, ".*", may["write"], may["read"])
			}
			revoke := func() {
				permit("^$")
				if c.user == "sender" {
					b.control(t, "close_all_user_connections", c.user, "a channel caches its permissions")
				}
			}
			address := func(user string) string { return "amqp://" + user + ":secret@" + b.server + "/least?group=billing" }
			c.grantTwice(t, address, revoke, func() { permit(".*") })
		})
	}

	address := func(name string) string {
		return "amqp://" + b.server + "?create=exchange&exchange=" + name + "&group=" + name
	}
	for name, change := range map[string]func(t *testing.T, operator *amqp.Channel, name string){
		"exchange-deleted": func(t *testing.T, operator *amqp.Channel, name string) {
			must(t, operator.ExchangeDelete(name, false, false))
		},
		"exchange-replaced": func(t *testing.T, operator *amqp.Channel, name string) {
			must(t, operator.ExchangeDelete(name, false, false))
			must(t, operator.ExchangeDeclare(name, "topic", true, false, false, false, nil))
		},
		"queue-deleted": func(t *testing.T, operator *amqp.Channel, name string) {
			_, err := operator.QueueDelete(name, false, false, false)
			must(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := openRoute(t, address(name), address(name))
			r.wantFlow(t)
			change(t, amqpChannel(t, b), name)
			r.wantFlow(t)
		})
	}

	t.Run("a broken handshake", func(t *testing.T) { brokenHandshake(t, b) })
	t.Run("a restart", func(t *testing.T) {
		restartUnderRoute(t, address("restart"), func() { b.control(t, "stop_app") }, func() { b.control(t, "start_app") })
	})
}

// brokenHandshake loses the connection at each step of the handshake, as when the broker stops. At
// the login, that looks the same as a wrong password.
func brokenHandshake(t *testing.T, b *Broker) {
	const closed = "the connection was closed"
	for writes, want := range []string{closed, "unless it is restarting", closed, closed} {
		s, _ := openWith(t, b.Address, rabbitmq.SchemeWith(func(c *amqp.Config) {
			c.Dial = func(network, address string) (net.Conn, error) {
				conn, err := net.DialTimeout(network, address, time.Minute)
				return &shortLived{conn, writes}, err
			}
		}))
		wantError(t, s.(sink.Checker).Check(t.Context()), want)
	}
}

// shortLived is a connection that closes after a number of writes.
type shortLived struct {
	net.Conn
	writes int
}

func (c *shortLived) Write(data []byte) (int, error) {
	if c.writes == 0 {
		_ = c.Close()
	}
	c.writes--
	return c.Conn.Write(data)
}
