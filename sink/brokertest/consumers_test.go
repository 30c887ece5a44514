package brokertest

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	redisclient "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/internal/testrig/documented"
	"github.com/outbox/outbox/internal/testrig/pgtest"
)

// consumersProgram is the program around the examples in Go.
const consumersProgram = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	pool    *pgxpool.Pool
	address = os.Getenv("ADDRESS")
	service = os.Getenv("SERVICE")
)

func main() {
	ctx := context.Background()
	var err error
	if pool, err = pgxpool.New(ctx, os.Getenv("DATABASE_URL")); err != nil {
		log.Fatal(err)
	}
	log.Fatal(consumers[os.Args[1]](ctx))
}

%s

var consumers = map[string]func(context.Context) error{
%s}
`

// eachOnce is the heading of docs/consumers.md above the function that all examples call. headings
// are those of the brokers.
const eachOnce = "Handle each event once"

var headings = map[string]string{"kafka": "Kafka", "nats": "NATS JetStream", "rabbitmq": "RabbitMQ", "redis": "Redis Streams"}

var (
	localhost = regexp.MustCompile(`localhost:\d+`)
	printedN  = regexp.MustCompile(`^OrderPaid \W*n\W+(\d+)\W*$`) // each language prints JSON in its own way
)

// buildConsumers makes one program of all examples in Go. Its argument is the broker.
func buildConsumers(t *testing.T, code map[string]map[string]string) string {
	t.Helper()
	var consumers strings.Builder
	for name, heading := range headings {
		example := strings.ReplaceAll(code[heading]["go"], "billing", `" + service + "`)
		fmt.Fprintf(&consumers, "%q: func(ctx context.Context) error {\n%s\n},\n", name, localhost.ReplaceAllString(example, `" + address + "`))
	}
	folder := t.TempDir()
	source, program := filepath.Join(folder, "main.go"), filepath.Join(folder, "consumers")
	if err := os.WriteFile(source, fmt.Appendf(nil, consumersProgram, code[eachOnce]["go"], &consumers), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, source).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

var pythonClients = map[string]string{"kafka": "confluent_kafka", "nats": "nats", "rabbitmq": "pika", "redis": "redis"}

// TestConsumers runs the examples of docs/consumers.md one after another, each as another service.
// Each reads all events from the beginning. It prints only those that no earlier one has handled.
func TestConsumers(t *testing.T) {
	t.Parallel()
	code := documented.Code(t, "../../docs/consumers.md")
	program := buildConsumers(t, code)
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, b := pgtest.Database(t), start(t)
			deliver(t, db, open(t, b.Address))
			if name == "rabbitmq" {
				channel := amqpChannel(t, b)
				_, err := channel.QueueDeclare("orders", true, false, false, false, nil)
				must(t, errors.Join(err, channel.QueueBind("orders", "order.*", "outbox", false, nil)))
			}
			if _, err := db.Pool.Exec(t.Context(), code[eachOnce]["sql"]); err != nil {
				t.Fatal(err)
			}
			address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(b.Address)
			last := 0
			for i, language := range []string{"go", "go", "js", "python"} {
				t.Run("in "+language, func(t *testing.T) {
					documented.Require(t, language)
					if language == "python" {
						documented.RequireLibrary(t, language, pythonClients[name])
					}
					first := last + 1
					last += 3
					if _, err := db.Pool.Exec(t.Context(), publish, first, last, 1); err != nil {
						t.Fatal(err)
					}
					waitUntil(t, db, last, "published_at IS NOT NULL")

					service := fmt.Sprint("service", i)
					if name == "redis" {
						makeGroup(t, address, strings.ReplaceAll(code[headings[name]][""], "billing", service))
					}
					example := localhost.ReplaceAllString(strings.ReplaceAll(code[headings[name]][language], "billing", service), address)
					example = code[eachOnce][language] + "\n\n" + example
					var cmd *exec.Cmd
					if language == "go" {
						cmd = exec.Command(program, name)
					} else {
						cmd = documented.Command(t, language, example)
					}
					cmd.Env = append(os.Environ(), "DATABASE_URL="+db.Through(t, db.Proxy(t)), "ADDRESS="+address, "SERVICE="+service) // not every client knows sockets
					want := []string{fmt.Sprint(first), fmt.Sprint(first + 1), fmt.Sprint(last)}
					if got := handled(t, db, cmd, len(want), last); !slices.Equal(got, want) {
						t.Errorf("the example in %s handled the events %s, want %s", language, got, want)
					}
				})
			}
		})
	}
}

// makeGroup runs the documented call of redis-cli.
func makeGroup(t *testing.T, address, call string) {
	t.Helper()
	client := redisclient.NewClient(&redisclient.Options{Addr: address})
	defer client.Close()
	var args []any
	for _, arg := range strings.Fields(call)[1:] {
		args = append(args, arg)
	}
	if err := client.Do(t.Context(), args...).Err(); err != nil {
		t.Fatal(err)
	}
}

// handled runs an example until it has printed n events, and the database knows as many as seen. It
// returns the numbers of those that were printed.
func handled(t *testing.T, db *pgtest.DB, cmd *exec.Cmd, n, seen int) (events []string) {
	t.Helper()
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}()
	silent := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	defer silent.Stop()
	for lines := bufio.NewScanner(out); len(events) < n && lines.Scan(); {
		if event := printedN.FindStringSubmatch(lines.Text()); event != nil {
			events = append(events, event[1])
		}
	}
	if len(events) == n { // it prints before it commits
		pgtest.Eventually(t, func() error {
			var there int
			err := db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM seen").Scan(&there)
			if err == nil && there < seen {
				err = fmt.Errorf("%d events are in seen, want %d", there, seen)
			}
			return err
		})
	}
	return events
}
