package brokertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
)

// startNATS runs the binary that OUTBOX_TEST_NATS names, or an in-process server by default.
func startNATS(t testing.TB) *Broker {
	if program := os.Getenv("OUTBOX_TEST_NATS"); program != "" {
		return startNATSBy(t, func(b *Broker, dir string) func() { return runNATSProgram(t, b, dir, program) })
	}
	return startNATSWith(t, func(*server.Options) {})
}

// startNATSWith always runs the server in this process.
func startNATSWith(t testing.TB, configure func(*server.Options)) *Broker {
	return startNATSBy(t, func(b *Broker, dir string) (stop func()) {
		opts := &server.Options{NoSigs: true, NoLog: true}
		must(t, opts.ProcessConfigFile(writeNATSConfig(t, b, dir)))
		opts.TLSConfig = b.secure
		opts.TLSTimeout = 60
		opts.AuthTimeout = 60
		configure(opts)
		s, err := server.NewServer(opts)
		must(t, err)
		b.nats = s
		s.Start()
		if !s.ReadyForConnections(time.Minute) {
			t.Error("nats-server is not ready")
		}
		return func() {
			s.Shutdown()
			s.WaitForShutdown()
		}
	})
}

// runNATSProgram starts a server without TLS.
func runNATSProgram(t testing.TB, b *Broker, dir, program string) (stop func()) {
	cmd := exec.Command(installed.Program(t, program), "--config", writeNATSConfig(t, b, dir))
	must(t, cmd.Start())
	stop = func() {
		// Shut down gracefully, like the in-process server, so that the data is flushed.
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	}
	for range 3000 {
		conn, err := natsclient.Connect(b.server)
		conn.Close()
		if err == nil || errors.Is(err, natsclient.ErrAuthorization) {
			return stop
		}
		time.Sleep(20 * time.Millisecond)
	}
	t.Error("nats-server is not ready")
	return stop
}

func writeNATSConfig(t testing.TB, b *Broker, dir string) (file string) {
	config := fmt.Sprintf("listen: %q\njetstream: {store_dir: %q, max_file_store: 256MB}\n%s\n", b.server, dir, b.settings)
	if b.Password != "" {
		config += fmt.Sprintf("authorization: {user: outbox, password: %q}\n", b.Password)
	}
	file = filepath.Join(dir, "conf")
	must(t, os.WriteFile(file, []byte(config), 0o600))
	return file
}

func startNATSBy(t testing.TB, run func(b *Broker, dir string) (stop func())) *Broker {
	onlyFor(t, "nats")
	dir := t.TempDir()
	address := fmt.Sprintf("127.0.0.1:%d", freePort(t))
	b := &Broker{server: address, Address: "nats://" + address + "/outbox.event.{aggregate_type}.{aggregate_id}?create=true"}
	var stop func()
	b.Start = func() {
		awaitClosed(address)
		stop = run(b, dir)
	}
	b.Stop = func() { stop() }
	connect := func(t testing.TB) (_ jetstream.JetStream, end func()) {
		t.Helper()
		conn, err := natsclient.Connect("nats://"+address, natsclient.Timeout(time.Minute))
		must(t, err)
		js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(time.Minute))
		must(t, err)
		return js, conn.Close
	}
	b.Allow = func(t testing.TB, aggregateTypes ...string) {
		t.Helper()
		js, end := connect(t)
		defer end()
		config := jetstream.StreamConfig{Name: "OUTBOX"}
		for _, name := range aggregateTypes {
			config.Subjects = append(config.Subjects, "outbox.event."+name+".*")
		}
		_, err := js.CreateOrUpdateStream(t.Context(), config)
		must(t, err)
	}
	b.Fill = func(t testing.TB) {
		t.Helper()
		js, end := connect(t)
		defer end()
		_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "FILL", Subjects: []string{"fill"}})
		for err == nil {
			_, err = js.Publish(t.Context(), "fill", make([]byte, 1<<20-1<<10))
		}
		if _, full := errors.AsType[*jetstream.APIError](err); !full {
			t.Fatal(err)
		}
	}
	b.Drain = func(t testing.TB) {
		t.Helper()
		js, end := connect(t)
		defer end()
		must(t, js.DeleteStream(t.Context(), "FILL"))
	}
	b.Read = func(t testing.TB) []Message {
		t.Helper()
		js, end := connect(t)
		defer end()
		return readNATS(t, js)
	}
	b.Start()
	t.Cleanup(func() { b.Stop() })
	return b
}

// readNATS returns all messages of the stream OUTBOX.
func readNATS(t testing.TB, js jetstream.JetStream) (list []Message) {
	t.Helper()
	stream, err := js.Stream(t.Context(), "OUTBOX")
	must(t, err)
	state := stream.CachedInfo().State
	for seq := max(state.FirstSeq, 1); seq <= state.LastSeq; seq++ {
		stored, err := stream.GetMsg(t.Context(), seq)
		must(t, err)
		m := Message{Headers: map[string]string{}, Body: string(stored.Data)}
		for name, values := range stored.Header {
			m.Headers[name] = values[0]
		}
		list = append(list, m)
	}
	return list
}
