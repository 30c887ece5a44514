package check

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/tempdb/freeport"
	"github.com/outbox/outbox/internal/tempdb/temppg"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/sink"
)

// scene is a running set-up. Faults strike the server, the receiver or the worker of the group
// billing, and spare whatever else the set-up has.
type scene struct {
	*testing.T
	fault   string // the column of the table
	server  *temppg.Server
	db      *pgtest.DB
	targets []target

	// receiver is billing's webhook. While hold is set, a call waits until it has been called.
	receiver *netcut.Proxy
	hold     atomic.Pointer[func()]

	// stop stops billing's worker for good.
	stop func()
	// run is set if billing runs on a schedule. It makes one run, and waits for its end.
	run func()
}

func newScene(t *testing.T, fault string) *scene {
	s := &scene{T: t, fault: fault, server: pgtest.Cluster(t)}
	s.db = pgtest.DatabaseOn(t, s.server)
	webhook := s.serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if hold := s.hold.Swap(nil); hold != nil {
			(*hold)()
		}
	}))
	s.receiver = netcut.New(t, "tcp", webhook.Listener.Addr().String())
	return s
}

func (s *scene) serve(h http.Handler) *httptest.Server {
	server := httptest.NewServer(h)
	s.Cleanup(server.Close)
	return server
}

func (s *scene) webhook() string { return "http://" + s.receiver.Addr() + "/events" }

// nextRunWithin is the deadline of a group that runs on a schedule. It passes only if the worker
// is meant to stop.
func (s *scene) nextRunWithin() time.Duration {
	if s.fault == workerStops {
		return time.Second
	}
	return time.Hour
}

// watch adds a target to a job.
func (s *scene) watch(job, url string) {
	s.targets = append(s.targets, target{job: job, instance: fmt.Sprint("replica-", len(s.targets)+1), url: url})
}

func (s *scene) scrape() snapshot {
	values := make(snapshot)
	for _, target := range s.targets {
		values.scrape(s.T, target)
	}
	return values
}

// awaitPartitions waits until each replica holds n partitions.
func (s *scene) awaitPartitions(n float64) {
	pgtest.Eventually(s, func() error {
		for series, got := range s.scrape() {
			if strings.Contains(series, `"outbox_partitions"`) && got != n {
				return fmt.Errorf("%s is %g, want %g", series, got, n)
			}
		}
		return nil
	})
}

// program starts `outbox run` for a group, as a target of the job with that name, and waits until
// it is ready. The function that it returns kills the process.
func (s *scene) program(group, databaseURL string, flags ...string) (kill func()) {
	address, err := freeport.Address()
	expect.NoError(s, err)
	arguments := []string{"run", "--database-url", databaseURL, "--group", group, "--admin-addr", address}
	command := exec.Command(binary, append(arguments, flags...)...)
	command.Stderr = s.Output()
	expect.NoError(s, command.Start())
	kill = sync.OnceFunc(func() {
		_ = command.Process.Kill()
		_ = command.Wait()
	})
	s.Cleanup(kill)
	s.watch(group, "http://"+address)
	pgtest.Eventually(s, func() error {
		response, err := scraper.Get("http://" + address + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("/readyz: %s", response.Status)
		}
		return nil
	})
	return kill
}

// service returns the registry of a Go service, which becomes a target of the job billing.
func (s *scene) service() *prometheus.Registry {
	registry := prometheus.NewRegistry()
	s.watch("billing", s.serve(promhttp.HandlerFor(registry, promhttp.HandlerOpts{})).URL)
	return registry
}

// embed returns a worker of the group billing that sends all events to a webhook.
func (s *scene) embed(registry prometheus.Registerer, url string, cfg outbox.Config) *outbox.Worker {
	m := metrics.New()
	registry.MustRegister(m)
	cfg.Group = "billing"
	cfg.Observer = m.Observer()
	cfg.Observer.SampleInterval = time.Second
	cfg.Log = zerolog.New(zerolog.SyncWriter(s.Output())).Level(zerolog.InfoLevel)
	worker, err := outbox.NewWorker(cfg)
	expect.NoError(s, err)
	webhook, err := sink.NewWebhook(sink.WebhookConfig{URL: url, Source: "/billing", Log: cfg.Log})
	expect.NoError(s, err)
	expect.NoError(s, worker.Subscribe(outbox.AnyType, "webhook", webhook))
	return worker
}

// start runs a worker until it is ready. The function that it returns stops the worker.
func (s *scene) start(worker *outbox.Worker) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	select {
	case <-worker.Ready():
	case err := <-ended:
		s.Fatalf("Run has ended: %v", err)
	}
	stop = sync.OnceFunc(func() {
		cancel()
		<-ended
	})
	s.Cleanup(stop)
	return stop
}

// schedule makes the first of billing's runs, and lets stop end them.
func (s *scene) schedule(run func() error) {
	expect.NoError(s, run())
	s.run = func() {
		err := run()
		if err != nil && s.fault != databaseGoes {
			s.Errorf("a run has failed: %v", err)
		}
	}
	s.stop = func() { s.run = nil }
}

// cron makes billing a cron job.
func (s *scene) cron() {
	s.schedule(func() error {
		_, err := s.command("run", "--once", "--next-run-within", s.nextRunWithin().String(),
			"--group", "billing", "--sink", s.webhook())
		return err
	})
}

// command runs the binary on billing's database, and returns its standard output.
func (s *scene) command(arguments ...string) ([]byte, error) {
	command := exec.CommandContext(s.Context(), binary, append(arguments, "--database-url", s.db.URL)...)
	command.Stderr = s.Output()
	return command.Output()
}

// verdicts reports whether `outbox status` and `outbox doctor` find all well, and what they say.
func (s *scene) verdicts() (status, doctor bool, said string) {
	var report struct{ Verdict, Headline string }
	out, err := s.command("status", "-o", "json")
	if err == nil {
		expect.NoError(s, json.Unmarshal(out, &report))
	}
	findings, err := s.command("doctor")
	return report.Verdict == "well", err == nil, fmt.Sprintf("status: %+v\ndoctor: %s", report, findings)
}

// publish publishes n events of a new aggregate.
func (s *scene) publish(n int) {
	m := outbox.Message{AggregateType: "invoice", AggregateID: uuid.New(), EventType: "InvoicePaid"}
	for range n {
		_, err := outbox.PublishWithoutTransaction(s.Context(), s.db.Pool, m)
		expect.NoError(s, err)
	}
}

// recordTraffic delivers a few events. It scrapes before each, and while the receiver has the call.
func (s *scene) recordTraffic() (recorded []snapshot) {
	for range 4 {
		recorded = append(recorded, s.scrape())
		called := make(chan struct{})
		release := make(chan struct{})
		hold := func() {
			close(called)
			<-release
		}
		s.hold.Store(&hold)
		s.publish(1)
		var run sync.WaitGroup
		if s.run != nil {
			run.Go(s.run)
		}
		select {
		case <-called:
		case <-time.After(time.Minute):
			s.Fatal("the receiver got no call")
		}
		recorded = append(recorded, s.scrape())
		close(release)
		run.Wait()
	}
	return recorded
}

// recordFault scrapes ten times a second, for a second. A group with a schedule runs twice instead,
// and is scraped during and after its runs.
func (s *scene) recordFault() (recorded []snapshot) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	done := make(chan struct{})
	go func() {
		defer close(done)
		if s.run == nil {
			<-time.After(time.Second)
			return
		}
		s.run()
		s.run()
	}()
	for {
		select {
		case <-tick.C:
			recorded = append(recorded, s.scrape())
		case <-done:
			return append(recorded, s.scrape())
		}
	}
}
