package brokertest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func startNATS(t testing.TB) *Broker { return startNATSWith(t, func(*server.Options) {}) }

func startNATSWith(t testing.TB, configure func(*server.Options)) *Broker {
	dir, port := t.TempDir(), freePort(t)
	address := fmt.Sprintf("127.0.0.1:%d", port)
	var s *server.Server
	b := &Broker{server: address, Address: "nats://" + address + "/outbox.event.{aggregate_type}.{aggregate_id}?create=true"}
	b.Start = func() {
		var err error
		opts := &server.Options{Host: "127.0.0.1", Port: port, JetStream: true, JetStreamMaxStore: 256 << 20, StoreDir: dir, NoSigs: true, NoLog: true}
		if b.Password != "" {
			opts.Username, opts.Password = "outbox", b.Password
		}
		opts.TLSConfig, opts.TLSTimeout, opts.AuthTimeout = b.secure, 60, 60
		configure(opts)
		if s, err = server.NewServer(opts); err != nil {
			t.Error(err)
			return
		}
		b.nats = s
		s.Start()
		if !s.ReadyForConnections(time.Minute) {
			t.Error("nats-server is not ready")
		}
	}
	b.Stop = func() { s.Shutdown(); s.WaitForShutdown() }
	manage := func(t testing.TB, do func(ctx context.Context, js jetstream.JetStream) error) {
		t.Helper()
		conn, err := natsclient.Connect("nats://"+address, natsclient.Timeout(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Minute))
		if err == nil {
			err = do(t.Context(), js)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	b.Allow = func(t testing.TB, aggregateTypes ...string) {
		t.Helper()
		manage(t, func(ctx context.Context, js jetstream.JetStream) error {
			config := jetstream.StreamConfig{Name: "OUTBOX"}
			for _, name := range aggregateTypes {
				config.Subjects = append(config.Subjects, "outbox.event."+name+".*")
			}
			_, err := js.CreateOrUpdateStream(ctx, config)
			return err
		})
	}
	b.Fill = func(t testing.TB) {
		t.Helper()
		manage(t, func(ctx context.Context, js jetstream.JetStream) error {
			_, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "FILL", Subjects: []string{"fill"}})
			for err == nil {
				_, err = js.Publish(ctx, "fill", make([]byte, 1<<20-1<<10))
			}
			if _, full := errors.AsType[*jetstream.APIError](err); full {
				return nil
			}
			return err
		})
	}
	b.Drain = func(t testing.TB) {
		t.Helper()
		manage(t, func(ctx context.Context, js jetstream.JetStream) error { return js.DeleteStream(ctx, "FILL") })
	}
	b.Read = func(t testing.TB) (list []Message) {
		t.Helper()
		manage(t, func(ctx context.Context, js jetstream.JetStream) (err error) {
			list, err = readNATS(ctx, js)
			return err
		})
		return list
	}
	b.Start()
	t.Cleanup(func() { b.Stop() })
	return b
}

// readNATS reads the stream OUTBOX up to its end.
func readNATS(ctx context.Context, js jetstream.JetStream) (list []Message, _ error) {
	stream, err := js.Stream(ctx, "OUTBOX")
	if err != nil {
		return nil, err
	}
	state := stream.CachedInfo().State
	for seq := max(state.FirstSeq, 1); seq <= state.LastSeq; seq++ {
		stored, err := stream.GetMsg(ctx, seq)
		if err != nil {
			return nil, err
		}
		m := Message{Headers: map[string]string{}, Body: string(stored.Data)}
		for name, values := range stored.Header {
			m.Headers[name] = values[0]
		}
		list = append(list, m)
	}
	return list, nil
}
