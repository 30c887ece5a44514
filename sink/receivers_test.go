package sink

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/freeport"
)

// railsProgram is the application around the controller of examples/receivers.
const railsProgram = `
require "logger"
require "action_controller/railtie"
require "active_record"
require "puma"
require "standardwebhooks"

$stdout.sync = true
ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
class ApplicationRecord < ActiveRecord::Base
  self.abstract_class = true
end
%s
class Receiver < Rails::Application
  config.eager_load = false
  config.secret_key_base = "of a test, which has no sessions"
  config.logger = Logger.new($stderr)
  config.log_level = :warn
  config.hosts.clear
  routes.append { post "/events", to: "events#create" }
end
Receiver.initialize!
server = Puma::Server.new(Receiver)
server.add_tcp_listener("127.0.0.1", %s)
server.run.join
`

// rubyLibrary returns the folder of the standardwebhooks gem. Debian has no package of it, but the
// Go module of the same project contains the libraries of all languages.
func rubyLibrary(t *testing.T) string {
	t.Helper()
	const module = "github.com/standard-webhooks/standard-webhooks/libraries"
	folder, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(folder)) + "/ruby/lib"
}

// serveProgram starts the application of examples/receivers in Python.
const serveProgram = `%s
import uvicorn
uvicorn.run(app, port=%s, log_level="warning")
`

// receivers lists the files of examples/receivers by language, with a wrapper program for those
// that cannot run alone.
var receivers = map[string]struct{ file, program string }{
	"go": {file: "receiver.go"}, "js": {file: "receiver.mjs"},
	"python": {"receiver.py", serveProgram}, "ruby": {"events_controller.rb", railsProgram},
}

// TestReceivers runs the programs of examples/receivers. They get signed events from the webhook.
func TestReceivers(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	code := documented.Code(t, "../docs/brokers.md")
	for language, receiver := range receivers {
		t.Run("in "+language, func(t *testing.T) {
			t.Parallel()
			documented.Require(t, language)
			db := pgtest.EmptyDatabase(t)
			if _, err := db.Pool.Exec(t.Context(), code["Handle each event once"]["sql"]); err != nil {
				t.Fatal(err)
			}
			address, err := freeport.Address()
			if err != nil {
				t.Fatal(err)
			}
			_, port, _ := net.SplitHostPort(address)
			source, err := os.ReadFile("../examples/receivers/" + receiver.file)
			if err != nil {
				t.Fatal(err)
			}
			program := strings.ReplaceAll(string(source), "3000", port)
			if receiver.program != "" {
				program = fmt.Sprintf(receiver.program, program, port)
			}
			cmd := documented.Command(t, language, program)
			// Connect through a TCP proxy, because some clients do not support Unix sockets.
			cmd.Env = append(os.Environ(), "WEBHOOK_SECRET="+newSecret, "DATABASE_URL="+db.Through(t, db.Proxy(t)))
			if language == "ruby" {
				installed.Program(t, "puma")
				cmd.Env = append(cmd.Env, "RUBYLIB="+rubyLibrary(t))
			}
			lines := run(t, cmd, address)

			post := func(secret string, e int64, data string) error {
				w := newWebhook(t, WebhookConfig{URL: "http://" + address + "/events", Secrets: []string{secret}})
				event := newEvent(e)
				event.Data = []byte(data)
				return w.Handle(t.Context(), event)
			}
			if err := post(oldSecret, 1, `{"amount": 1}`); err == nil || !strings.HasPrefix(err.Error(), "401 ") || !strings.HasSuffix(err.Error(), "; check the webhook secret") {
				t.Errorf("with another secret: %v", err)
			}
			err = errors.Join(
				post(newSecret, 1, `{"amount": 1}`), post(newSecret, 1, `{"amount": 1}`),
				post(newSecret, 2, "null"), post(newSecret, 3, `{"amount": 3}`))
			if err != nil {
				t.Fatal(err)
			}
			var got []string // each language prints JSON in its own way
			for text := ""; !strings.Contains(text, "3"); {
				text = receive(t, lines, "line of the receiver")
				got = append(got, strings.Join(regexp.MustCompile(`\w+`).FindAllString(text, -1), " "))
			}
			if len(got) != 3 || got[0] != "PaymentSucceeded amount 1" || !strings.HasPrefix(got[1], "PaymentSucceeded") || got[2] != "PaymentSucceeded amount 3" {
				t.Errorf("the receiver handled %q", got)
			}

			if language == "ruby" { // docs/webhooks.md says that it expects JSON
				return
			}
			w := newWebhook(t, WebhookConfig{URL: "http://" + address + "/events", Secrets: []string{newSecret}})
			for i, data := range []string{"\x00\x01", "\xff\xfe is not UTF-8", "\xef\xbb\xbf{", ""} {
				event := newEvent(int64(4 + i))
				event.Data = fmt.Appendf(nil, "%q", base64.StdEncoding.EncodeToString([]byte(data)))
				event.Metadata.Binary = true
				if err := w.Handle(t.Context(), event); err != nil {
					t.Fatalf("with the binary data %q: %v", data, err)
				}
				receive(t, lines, "line of the receiver")
			}
		})
	}
}

// run starts a receiver, waits until it listens, and returns the lines that it prints.
func run(t *testing.T, cmd *exec.Cmd, address string) <-chan string {
	t.Helper()
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := make(chan string, 100)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for scanner := bufio.NewScanner(out); scanner.Scan(); {
			lines <- scanner.Text()
		}
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		<-ended
		_ = cmd.Wait()
	})
	pgtest.Eventually(t, func() error {
		select {
		case <-ended:
			t.Fatal("the receiver has ended")
		default:
		}
		conn, err := net.Dial("tcp", address)
		if err == nil {
			err = conn.Close()
		}
		return err
	})
	return lines
}
