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
	"syscall"
	"testing"
	"time"

	redisclient "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// exampleFiles has the files in examples/consumers by language: the function that all examples
// import, and the example of a broker.
var exampleFiles = map[string]struct{ handle, consumer string }{
	"js": {"node/handle.mjs", "node/%s.mjs"}, "python": {"python/handle.py", "python/from_%s.py"},
}

var (
	importOfHandle = regexp.MustCompile(`(?m)^.*import .*handle.*$`)
	localhost      = regexp.MustCompile(`localhost:\d+`)
	printedN       = regexp.MustCompile(`^OrderPaid \W*n\W+(\d+)\W*$`) // each language prints JSON in its own way
)

func readExample(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile("../../examples/consumers/" + file)
	must(t, err)
	return string(text)
}

// buildConsumers builds the Go example, changed to read the broker's address and the service's name
// from the environment. The binary's argument selects the broker.
func buildConsumers(t *testing.T) string {
	t.Helper()
	sources := map[string]string{
		"main.go": readExample(t, "go/main.go") + `var address, service = os.Getenv("ADDRESS"), os.Getenv("SERVICE")`,
	}
	for name := range Brokers {
		example := strings.ReplaceAll(readExample(t, "go/"+name+".go"), "billing", `" + service + "`)
		sources[name+".go"] = localhost.ReplaceAllString(example, `" + address + "`)
	}
	folder := t.TempDir()
	program := filepath.Join(folder, "consumers")
	args := []string{"build", "-ldflags=-s -w", "-o", program}
	for name, source := range sources {
		file := filepath.Join(folder, name)
		must(t, os.WriteFile(file, []byte(source), 0o600))
		args = append(args, file)
	}
	if out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// TestConsumers runs the examples of docs/brokers.md one after another, each as another service.
// Each reads all events from the beginning. It prints only those that no earlier one has handled.
func TestConsumers(t *testing.T) {
	tier.In(t, tier.Slow, tier.Kafka)
	t.Parallel()
	code := documented.Code(t, "../../docs/brokers.md")
	createRedisGroup := documented.Code(t, "../../examples/README.md")["Consumers"][""] // the last command
	program := buildConsumers(t)
	for name, start := range Brokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			b := start(t)
			deliver(t, db, open(t, b.Address))
			if name == "rabbitmq" {
				channel := amqpChannel(t, b)
				_, err := channel.QueueDeclare("orders", true, false, false, false, nil)
				must(t, errors.Join(err, channel.QueueBind("orders", "order.*", "outbox", false, nil)))
			}
			if _, err := db.Pool.Exec(t.Context(), code["Handle each event once"]["sql"]); err != nil {
				t.Fatal(err)
			}
			address := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(b.Address)
			last := 0
			for i, language := range []string{"go", "go", "js", "python"} {
				t.Run("in "+language, func(t *testing.T) {
					documented.Require(t, language)
					first := last + 1
					last += 3
					if _, err := db.Pool.Exec(t.Context(), publish, first, last, 1); err != nil {
						t.Fatal(err)
					}
					waitUntil(t, db, last, "published_at IS NOT NULL")

					service := fmt.Sprint("service", i)
					if name == "redis" {
						makeGroup(t, address, strings.ReplaceAll(createRedisGroup, "billing", service))
					}
					var cmd *exec.Cmd
					if language == "go" {
						cmd = exec.Command(program, name)
					} else {
						files := exampleFiles[language]
						example := strings.ReplaceAll(readExample(t, fmt.Sprintf(files.consumer, name)), "billing", service)
						example = importOfHandle.ReplaceAllLiteralString(example, readExample(t, files.handle))
						cmd = documented.Command(t, language, localhost.ReplaceAllString(example, address))
					}
					// Connect over TCP, because not every client supports Unix sockets.
					cmd.Env = append(os.Environ(), "DATABASE_URL="+db.Through(t, db.Proxy(t)), "ADDRESS="+address, "SERVICE="+service)
					want := []string{fmt.Sprint(first), fmt.Sprint(first + 1), fmt.Sprint(last)}
					if got := handled(t, db, cmd, len(want), last); !slices.Equal(got, want) {
						t.Fatalf("the example in %s handled the events %s, want %s", language, got, want)
					}
					// RabbitMQ and Redis do not wait for a consumer that has died.
					switch name {
					case "kafka":
						terminate(t, cmd, func() {})
						assertGroupIsEmpty(t, address, service)
					case "nats":
						last++
						terminate(t, cmd, blockHandler(t, db, last))
						assertAllAcknowledged(t, b.Address, service)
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

// handled starts an example, and waits until it has printed n events and the table "seen" has at
// least seen rows. It returns the numbers of the printed events. The example runs until the test
// ends, for at most a minute.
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
	silent := time.AfterFunc(time.Minute, func() { _ = cmd.Process.Kill() })
	t.Cleanup(func() {
		silent.Stop()
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	for lines := bufio.NewScanner(out); len(events) < n && lines.Scan(); {
		if event := printedN.FindStringSubmatch(lines.Text()); event != nil {
			events = append(events, event[1])
		}
	}
	if len(events) == n { // The example prints before it commits.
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

// blockHandler publishes event n, and waits until the example's handler blocks on it.
func blockHandler(t *testing.T, db *pgtest.DB, n int) (release func()) {
	t.Helper()
	conn := db.Connect(t)
	_, err := conn.Exec(t.Context(), "BEGIN; LOCK TABLE seen")
	must(t, err)
	_, err = db.Pool.Exec(t.Context(), publish, n, n, 1)
	must(t, err)
	pgtest.Eventually(t, func() error {
		var pid int
		return conn.QueryRow(t.Context(), "SELECT pid FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))").Scan(&pid)
	})
	return func() { must(t, conn.Close(t.Context())) }
}

// terminate sends SIGTERM to an example, calls meanwhile, and waits for a clean exit.
func terminate(t *testing.T, cmd *exec.Cmd, meanwhile func()) {
	t.Helper()
	must(t, cmd.Process.Signal(syscall.SIGTERM))
	meanwhile()
	if err := cmd.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
}

func assertGroupIsEmpty(t *testing.T, address, group string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	must(t, err)
	defer client.Close()
	groups, err := kadm.NewClient(client).DescribeGroups(t.Context(), group)
	must(t, err)
	if g := groups[group]; g.Err != nil || len(g.Members) > 0 {
		t.Errorf("the group still has %d members: %v", len(g.Members), g.Err)
	}
}

func assertAllAcknowledged(t *testing.T, address, durable string) {
	t.Helper()
	js := jetStream(t, address)
	pgtest.Eventually(t, func() error {
		consumer, err := js.Consumer(t.Context(), "OUTBOX", durable)
		if err == nil && consumer.CachedInfo().NumAckPending > 0 {
			err = errors.New("an event is not acknowledged")
		}
		return err
	})
}
