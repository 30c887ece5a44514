package e2e_test

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

var measureGateways = flag.Bool("gateways.measure", false, "run the tests of rate limits at full size, and check their times")

// freeAddress returns an address on the loopback interface where nothing listens.
func freeAddress(t *testing.T) *net.TCPAddr {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().(*net.TCPAddr)
}

// startServer runs a program with a configuration file until the test ends. DIR in the
// configuration is replaced by the file's folder, and the file's name is the last argument.
func startServer(t *testing.T, address net.Addr, config, program string, args ...string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	file := filepath.Join(dir, "config")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(config, "DIR", dir)), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.Command(program, append(args, file)...)
	command.Stderr = t.Output()
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	pgtest.Eventually(t, func() error {
		conn, err := net.Dial("tcp", address.String())
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return dir
}

// orderedReceiver accepts every event, and records the ids of each aggregate.
type orderedReceiver struct {
	mu    sync.Mutex
	ids   map[string][]int
	taken atomic.Int64
}

func (r *orderedReceiver) ServeHTTP(_ http.ResponseWriter, req *http.Request) {
	id, _ := strconv.Atoi(req.Header.Get("ce-outboxid"))
	aggregate := req.Header.Get("ce-subject")
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids == nil {
		r.ids = make(map[string][]int)
	}
	r.ids[aggregate] = append(r.ids[aggregate], id)
	r.taken.Add(1)
}

func (r *orderedReceiver) checkOrder(t *testing.T) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	for aggregate, ids := range r.ids {
		if !slices.IsSorted(ids) {
			t.Errorf("aggregate %s: %v", aggregate, ids)
		}
	}
}

func startWebhookWorker(t *testing.T, db *pgtest.DB, cfg sink.WebhookConfig, options ...outbox.SubscribeOption) *running {
	t.Helper()
	cfg.Source = "/test"
	webhook, err := sink.NewWebhook(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(webhook.CloseIdleConnections)
	return startWorker(t, outbox.Config{DatabaseURL: db.URL}, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "hook", webhook, options...) })
}

const nginxConfig = `daemon off; master_process off; pid DIR/pid; error_log stderr crit;
events {}
http {
	log_format statuses $status;
	access_log DIR/statuses statuses;
	client_body_temp_path DIR; proxy_temp_path DIR; fastcgi_temp_path DIR; uwsgi_temp_path DIR; scgi_temp_path DIR;
	limit_req_zone $binary_remote_addr zone=all:1m rate=50r/s;
	limit_req_status %d;
	server { listen %s; location / { limit_req zone=all %s; proxy_pass %s; } }
}`

// nginx refuses the requests beyond its limit, by default with 503.
func TestNginxRateLimit(t *testing.T) {
	tier.In(t, tier.Default, tier.Gateways)
	t.Parallel()
	type setting struct {
		status             int
		limit              string
		events, aggregates int
	}
	settings := []setting{{429, "burst=20 nodelay", 100, 30}, {503, "burst=20 nodelay", 100, 30}}
	if *measureGateways {
		settings = nil
		for _, status := range []int{429, 503} {
			for _, aggregates := range []int{5, 30, 600} {
				settings = append(settings, setting{status, "burst=20", 600, aggregates}, setting{status, "burst=20 nodelay", 600, aggregates})
			}
		}
	}
	for _, s := range settings {
		t.Run(fmt.Sprintf("%d, %s, %d aggregates", s.status, s.limit, s.aggregates), func(t *testing.T) {
			t.Parallel()
			nginx := installed.Program(t, "nginx", "/usr/sbin/nginx")
			var receiver orderedReceiver
			upstream := httptest.NewServer(&receiver)
			t.Cleanup(upstream.Close)
			address := freeAddress(t)
			dir := startServer(t, address, fmt.Sprintf(nginxConfig, s.status, address, s.limit, upstream.URL), nginx, "-e", "stderr", "-c")
			db := pgtest.Database(t)
			db.Exec(t, fmt.Sprintf("SELECT events.publish('order', i %% %d, 'Paid') FROM generate_series(1, %d) i", s.aggregates, s.events))

			began := time.Now()
			r := startWebhookWorker(t, db, sink.WebhookConfig{URL: "http://" + address.String()})
			reaches(t, &receiver.taken, int64(s.events))
			took := time.Since(began)
			eventually(t, db.Pool, s.events, isDelivered)
			r.checkNoAttemptUsed(db)
			receiver.checkOrder(t)

			statuses, err := os.ReadFile(filepath.Join(dir, "statuses"))
			if err != nil {
				t.Fatal(err)
			}
			perEvent := 1 + float64(strings.Count(string(statuses), strconv.Itoa(s.status)))/float64(s.events)
			t.Logf("%d events in %.1f s, %.2f requests per event", s.events, took.Seconds(), perEvent)
			// Under a limit, about one call in ten gets a 429, or one in three a 503. With few
			// aggregates, their backoff can keep the 503s below the two thirds that begin a limit.
			most := map[int]float64{429: 1.5, 503: 3}[s.status]
			if *measureGateways && (took > 20*time.Second || perEvent > most) {
				t.Errorf("want at most 20 s, and %.1f requests per event", most)
			}
		})
	}
}

// The proxy is down, then refuses the password, and then works.
func TestProxyOutageUsesNoAttempts(t *testing.T) {
	t.Parallel()
	tinyproxy := installed.Program(t, "tinyproxy")
	var receiver orderedReceiver
	upstream := httptest.NewTLSServer(&receiver)
	t.Cleanup(upstream.Close)
	address := freeAddress(t)
	var repaired atomic.Bool
	transport := upstream.Client().Transport.(*http.Transport).Clone()
	transport.Proxy = func(*http.Request) (*url.URL, error) {
		password := "wrong"
		if repaired.Load() {
			password = "right"
		}
		return &url.URL{Scheme: "http", Host: address.String(), User: url.UserPassword("ann", password)}, nil
	}
	db := pgtest.Database(t)
	// Two failures are too few to indicate an outage by their number alone.
	publishApart(t, db, 2, "Paid")
	r := startWebhookWorker(t, db, sink.WebhookConfig{URL: upstream.URL, Transport: transport})
	awayFor := func(reason string) {
		pgtest.Eventually(t, func() error {
			health := fmt.Sprintf("%+v", r.Health())
			if !strings.Contains(health, reason) {
				return fmt.Errorf("want %q in %s", reason, health)
			}
			return nil
		})
	}
	awayFor("it was the proxy")
	config := fmt.Sprintf("Listen %s\nPort %d\nBasicAuth ann right\nLogLevel Critical\n", address.IP, address.Port)
	startServer(t, address, config, tinyproxy, "-d", "-c")
	awayFor("Unauthorized")
	repaired.Store(true)
	eventually(t, db.Pool, 2, isDelivered)
	r.checkNoAttemptUsed(db)
}

// One tenant always gets 429 with Retry-After. That must not repeatedly pause delivery for all
// tenants.
func TestThrottledTenantStopsNoOthers(t *testing.T) {
	tier.In(t, tier.Default, tier.Gateways)
	const others = 500
	// deliver returns how long the other tenants' events take to arrive.
	deliver := func(t *testing.T, tenantEvents, pause int) time.Duration {
		var receiver orderedReceiver
		var refused atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			id, _ := strconv.Atoi(r.Header.Get("ce-outboxid"))
			if id > tenantEvents {
				receiver.ServeHTTP(w, r)
				return
			}
			w.Header().Set("Retry-After", strconv.Itoa(pause))
			w.WriteHeader(http.StatusTooManyRequests)
			refused.Add(1)
		}))
		t.Cleanup(server.Close)
		db := pgtest.Database(t)
		r := startWebhookWorker(t, db, sink.WebhookConfig{URL: server.URL})
		defer r.stop()
		publishApart(t, db, tenantEvents, "Billed")
		reaches(t, &refused, int64(min(1, tenantEvents)))
		began := time.Now()
		publishApart(t, db, others, "Billed")
		reaches(t, &receiver.taken, others)
		took := time.Since(began)
		checkFailures(t, db, 0, "retry_count > 0")
		return took
	}
	if !*measureGateways {
		t.Parallel()
		deliver(t, 20, 1) // with a pause for each refusal, this would not end in time
		return
	}
	without := deliver(t, 0, 0)
	for _, pause := range []int{1, 5} {
		for _, tenantEvents := range []int{1, 50} {
			took := deliver(t, tenantEvents, pause)
			most := 2*without + 2*time.Duration(pause)*time.Second
			t.Logf("%d aggregates with Retry-After: %d: %.2f s, against %.2f s without them", tenantEvents, pause, took.Seconds(), without.Seconds())
			if took > most {
				t.Errorf("the other tenants took %s, want at most %s: a throttled tenant must not stop them", took, most)
			}
		}
	}
}

// The tenant's events succeed at its own rate limit, so only the other events can show that the
// limit is not global.
func TestTenantWithALimitSlowsNoOthers(t *testing.T) {
	t.Parallel()
	const (
		backlog = 1000
		others  = 200
	)
	var tenant, rest orderedReceiver
	limit := rate.NewLimiter(10, 5)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, _ := strconv.Atoi(r.Header.Get("ce-outboxid"))
		switch {
		case id > backlog:
			rest.ServeHTTP(w, r)
		case limit.Allow():
			tenant.ServeHTTP(w, r)
		default:
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	t.Cleanup(server.Close)
	db := pgtest.Database(t)
	publishApart(t, db, backlog, "Billed")
	startWebhookWorker(t, db, sink.WebhookConfig{URL: server.URL})
	reaches(t, &tenant.taken, 10)
	db.Exec(t, fmt.Sprintf("SELECT events.publish('order', i %% 50, 'Billed') FROM generate_series(1, %d) i", others))
	reaches(t, &rest.taken, others)
	rest.checkOrder(t)
	if tenant.taken.Load() == backlog {
		t.Error("the others have waited for the tenant's backlog")
	}
}
