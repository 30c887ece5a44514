package brokertest

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/sink/brokertest/internal/child"
)

// noSpinning holds the Erlang flags that keep idle scheduler threads from busy-waiting.
const noSpinning = "+S 2:2 +sbwt none +sbwtdcpu none +sbwtdio none"

func startRabbitMQ(t testing.TB) *Broker { return startRabbitMQWith(t, "", "") }

// startRabbitMQWith starts RabbitMQ from the folder in OUTBOX_TEST_RABBITMQ, or by default from
// Debian's package.
func startRabbitMQWith(t testing.TB, settings, plugins string) *Broker {
	onlyFor(t, "rabbitmq")
	folder := cmp.Or(os.Getenv("OUTBOX_TEST_RABBITMQ"), "/usr/lib/rabbitmq/bin")
	program := installed.Program(t, filepath.Join(folder, "rabbitmq-server"))
	dir := t.TempDir()
	port := freePort(t)
	epmdPort := freePort(t)
	distribution := freePort(t)
	must(t, os.WriteFile(dir+"/rabbitmq.conf", []byte(settings+"\nmax_message_size = 1048576\n"), 0o600))
	must(t, os.WriteFile(dir+"/plugins", []byte("["+plugins+"]."), 0o600))
	environ := append(os.Environ(),
		"HOME="+dir, "RABBITMQ_NODENAME=test@localhost", fmt.Sprintf("RABBITMQ_NODE_PORT=%d", port), fmt.Sprintf("RABBITMQ_DIST_PORT=%d", distribution),
		"RABBITMQ_NODE_IP_ADDRESS=127.0.0.1", fmt.Sprintf("ERL_EPMD_PORT=%d", epmdPort), "RABBITMQ_MNESIA_BASE="+dir, "RABBITMQ_LOG_BASE="+dir, "RABBITMQ_LOGS="+dir+"/log",
		"RABBITMQ_ENABLED_PLUGINS_FILE="+dir+"/plugins", "RABBITMQ_PID_FILE="+dir+"/pid", "RABBITMQ_CONFIG_FILE="+dir+"/rabbitmq.conf", "RABBITMQ_CONF_ENV_FILE="+dir+"/none",
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+noSpinning, "RABBITMQ_CTL_ERL_ARGS="+noSpinning,
	)
	launch := func(p *child.Process, name string, args ...string) {
		cmd := exec.Command(name, args...)
		cmd.Env = environ
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		must(t, p.Launch(cmd, filepath.Join(dir, "output")))
	}
	var epmd, server child.Process
	// Start epmd explicitly. The server would otherwise start a daemon that outlives the test.
	launch(&epmd, "epmd", "-port", fmt.Sprint(epmdPort))
	url := fmt.Sprintf("amqp://guest:guest@127.0.0.1:%d/", port)
	b := &Broker{server: fmt.Sprintf("127.0.0.1:%d", port), Address: url + "?create=true"}
	b.Start = func() {
		launch(&server, program)
		for range 4800 { // startup can take minutes on a busy machine
			if conn, err := amqp.Dial(url); err == nil {
				_ = conn.Close()
				return
			}
			select {
			case <-server.Exited(): // a killed server may still hold the node name or a port
				launch(&server, program)
			case <-time.After(100 * time.Millisecond):
			}
		}
		t.Errorf("rabbitmq-server is not ready: %s", server.Log())
	}
	b.Stop = server.Kill
	b.Freeze = server.Freeze
	b.Thaw = server.Thaw
	b.control = func(t testing.TB, args ...string) {
		t.Helper()
		cmd := exec.Command(filepath.Join(folder, "rabbitmqctl"), args...)
		cmd.Env = environ
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	b.Fill = func(t testing.TB) { b.control(t, "set_disk_free_limit", "1000000GB") }
	b.Drain = func(t testing.TB) { b.control(t, "set_disk_free_limit", "50MB") }
	open := func(t testing.TB) (*amqp.Channel, func() error) {
		t.Helper()
		conn, err := amqp.Dial(url)
		must(t, err)
		channel, err := conn.Channel()
		must(t, err)
		return channel, conn.Close
	}
	// Allow only adds bindings. Existing bindings remain.
	b.Allow = func(t testing.TB, aggregateTypes ...string) {
		t.Helper()
		channel, end := open(t)
		defer func() { _ = end() }()
		_, err := channel.QueueDeclare("outbox", true, false, false, false, nil)
		err = errors.Join(err, channel.ExchangeDeclare("outbox", "topic", true, false, false, false, nil))
		for _, name := range aggregateTypes {
			err = errors.Join(err, channel.QueueBind("outbox", name+".#", "outbox", false, nil))
		}
		must(t, err)
	}
	b.Read = func(t testing.TB) (list []Message) {
		t.Helper()
		channel, end := open(t)
		defer func() { _ = end() }()
		queue, err := channel.QueueDeclarePassive("outbox", true, false, false, false, nil)
		must(t, err)
		deliveries, err := channel.Consume("outbox", "", true, false, false, false, nil)
		must(t, err)
		for range queue.Messages {
			d := <-deliveries
			m := Message{Headers: map[string]string{}, Body: string(d.Body)}
			for name, value := range d.Headers {
				m.Headers[name] = fmt.Sprint(value)
			}
			list = append(list, m)
		}
		return list
	}
	b.Start()
	t.Cleanup(func() {
		b.Stop()
		epmd.Kill()
	})
	return b
}
