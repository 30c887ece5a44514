package demo

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/sink"
)

// natsDemo is the broker of `outbox demo --via nats`: an embedded nats-server, the regular NATS
// sink, and a consumer.
type natsDemo struct {
	sink.Sink
	server   *server.Server
	port     int
	folder   string // JetStream's storage
	consumer *nats.Conn
}

func startNATS(ctx context.Context) (*natsDemo, error) {
	folder, err := os.MkdirTemp("", "outbox-demo-nats-")
	if err != nil {
		return nil, err
	}
	b := &natsDemo{port: server.RANDOM_PORT, folder: folder}
	if err := b.startServer(); err != nil {
		return nil, errors.Join(err, b.close())
	}
	address := fmt.Sprintf("nats://127.0.0.1:%d?create=true", b.port)
	b.Sink, err = sink.Parse(address, sink.Options{Source: "/outbox/demo", Schemes: sinks.BrokerSchemes})
	if err == nil {
		err = b.Sink.(sink.Checker).Check(ctx) // creates the stream
	}
	if err != nil {
		return nil, errors.Join(err, b.close())
	}
	return b, nil
}

func (b *natsDemo) startServer() (err error) {
	b.server, err = server.NewServer(&server.Options{
		Host:       "127.0.0.1",
		Port:       b.port,
		NoSigs:     true,
		NoLog:      true,
		JetStream:  true,
		StoreDir:   b.folder,
		SyncAlways: true, // fsync before each acknowledgement
	})
	if err != nil {
		return err
	}
	b.server.Start()
	if !b.server.ReadyForConnections(20 * time.Second) {
		return errors.New("the nats-server does not start")
	}
	b.port = b.server.Addr().(*net.TCPAddr).Port
	return nil
}

// Start restarts the server, and waits until the sink has reconnected.
func (b *natsDemo) Start(ctx context.Context) error {
	if err := b.startServer(); err != nil {
		return err
	}
	return b.Sink.(sink.Checker).Check(ctx)
}

// Stop stops the server. Its messages stay in the folder.
func (b *natsDemo) Stop() {
	b.server.Shutdown()
	b.server.WaitForShutdown()
}

// Consume starts a plain JetStream consumer, which uses no Outbox code.
func (b *natsDemo) Consume(ctx context.Context, got func(eventType string, data []byte)) (err error) {
	b.consumer, err = nats.Connect(b.server.ClientURL(), nats.MaxReconnects(-1),
		nats.ReconnectWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	js, err := jetstream.New(b.consumer)
	if err != nil {
		return err
	}

	consumer, err := js.CreateConsumer(ctx, "OUTBOX", jetstream.ConsumerConfig{Durable: "accounting"})
	if err != nil {
		return err
	}
	seen := make(map[string]bool) // A message is redelivered if its acknowledgement is lost.
	_, err = consumer.Consume(func(m jetstream.Msg) {
		if id := m.Headers().Get("id"); !seen[id] {
			seen[id] = true
			got(m.Headers().Get("eventType"), m.Data())
		}
		_ = m.Ack()
	})
	return err
}

// close stops the consumer, sink and server, and deletes the storage.
func (b *natsDemo) close() error {
	if b.consumer != nil {
		b.consumer.Close()
	}
	if b.Sink != nil {
		b.Sink.(sink.Closer).Close()
	}
	if b.server != nil {
		b.Stop()
	}
	return os.RemoveAll(b.folder)
}
