package check

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// The columns of the table, apart from "healthy".
const (
	workerStops    = "the worker stops"
	databaseGoes   = "a database goes"
	receiverIsDown = "the receiver is down"
)

// untrue lists, for each fault, what no alert may say of it.
var untrue = map[string][]string{
	workerStops:    {"receiver", "more than one outbox"},
	databaseGoes:   {"It works", "receiver", "more than one outbox"},
	receiverIsDown: {"dead letter", "Nothing has failed", "of its aggregate.", "no worker"},
}

// setup is a way to run workers that the manual recommends.
type setup struct {
	name  string
	start func(*scene)
	// fires lists all alerts that fire for each fault, with the minutes after which they do. If
	// there is none, the manual says to watch the verdict of `outbox status`.
	fires map[string][]string
}

// whileReceiverIsDown returns the alerts of a permanent worker whose receiver is down.
func whileReceiverIsDown(subject string) []string {
	return []string{"5m OutboxReceiverAway " + subject, "30m OutboxAggregateStuck " + subject, "30m OutboxSubscriberBehind " + subject}
}

// whileDatabaseIsGone returns the alerts of a permanent worker whose database is gone.
func whileDatabaseIsGone(subject string) []string {
	return []string{"2m OutboxNobodyDelivers " + subject, "5m OutboxDegraded " + subject}
}

// whileNotRunning returns the alerts of a process that outlives its worker.
func whileNotRunning(subject string) []string {
	return []string{"2m OutboxNobodyDelivers " + subject, "5m OutboxNotRunning " + subject}
}

var withoutProcess = []string{"5m OutboxMetricsAbsent", "5m OutboxWorkersGone billing", "5m OutboxTargetDown billing"}

var setups = []setup{
	{
		name:  "embedded",
		start: func(s *scene) { s.stop = s.start(s.embed(s.service(), s.webhook(), outbox.Config{Pool: s.db.Pool})) },
		fires: map[string][]string{
			workerStops:    whileNotRunning("billing"),
			databaseGoes:   whileDatabaseIsGone("billing"),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name:  "the binary",
		start: func(s *scene) { s.stop = s.program("billing", s.db.URL, "--sink", s.webhook()) },
		fires: map[string][]string{
			workerStops:    withoutProcess,
			databaseGoes:   whileDatabaseIsGone("billing"),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name: "replicas",
		start: func(s *scene) {
			s.stop = s.program("billing", s.db.URL, "--sink", s.webhook())
			s.program("billing", s.db.URL, "--sink", s.webhook())
			s.awaitPartitions(32)
		},
		fires: map[string][]string{
			workerStops:    {"5m OutboxTargetDown billing"}, // The other replica takes over.
			databaseGoes:   whileDatabaseIsGone("billing"),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name: "Single with a standby",
		start: func(s *scene) {
			s.stop = s.program("billing", s.db.URL, "--single", "--sink", s.webhook())
			s.awaitPartitions(64)
			s.program("billing", s.db.URL, "--single", "--sink", s.webhook())
		},
		fires: map[string][]string{
			workerStops:    {"5m OutboxTargetDown billing"}, // The standby takes over.
			databaseGoes:   whileDatabaseIsGone("billing"),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name: "two groups",
		start: func(s *scene) {
			s.stop = s.program("billing", s.db.URL, "--sink", s.webhook())
			s.program("search", s.db.URL, "--sink", "discard")
		},
		fires: map[string][]string{
			workerStops:    {"5m OutboxWorkersGone billing", "5m OutboxTargetDown billing", "10m OutboxGroupDown search/billing"},
			databaseGoes:   slices.Concat(whileDatabaseIsGone("billing"), whileDatabaseIsGone("search")),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name: "Pooled",
		start: func(s *scene) {
			s.stop = s.program("billing", s.db.PgBouncer(s.T, "pool_mode = transaction").URL, "--pooled", "--sink", s.webhook())
		},
		fires: map[string][]string{
			workerStops:    withoutProcess,
			databaseGoes:   whileDatabaseIsGone("billing"),
			receiverIsDown: whileReceiverIsDown("billing"),
		},
	},
	{
		name: "a Drain loop",
		start: func(s *scene) {
			worker := s.embed(s.service(), s.webhook(), outbox.Config{Pool: s.db.Pool, NextRunWithin: s.nextRunWithin()})
			s.schedule(func() error {
				_, err := worker.Drain(s.Context())
				return err
			})
		},
		fires: map[string][]string{
			workerStops:    whileNotRunning("billing"),        // The minutes count from the end of NextRunWithin.
			databaseGoes:   whileNotRunning("billing"),        // They count from the first drain that fails.
			receiverIsDown: {"5m OutboxReceiverAway billing"}, // Nobody counts the backlog between drains.
		},
	},
	{
		name:  "cron", // Prometheus has nothing to scrape.
		start: (*scene).cron,
	},
	{
		name: "cron beside a permanent group",
		start: func(s *scene) {
			s.cron()
			s.program("search", s.db.URL, "--sink", "discard")
		},
		fires: map[string][]string{
			workerStops:  {"10m OutboxGroupDown search/billing"},
			databaseGoes: whileDatabaseIsGone("search"),
			// A group reports only its own receivers.
		},
	},
	{
		name: "shards in one process",
		start: func(s *scene) {
			registry := s.service()
			shard := func(name, databaseURL, webhook string) (stop func()) {
				labelled := prometheus.WrapRegistererWith(prometheus.Labels{"shard": name}, registry)
				return s.start(s.embed(labelled, webhook, outbox.Config{DatabaseURL: databaseURL}))
			}
			s.stop = shard("eu", s.db.URL, s.webhook())
			accept := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
			shard("us", pgtest.DatabaseOn(s, pgtest.Cluster(s)).URL, s.serve(accept).URL)
		},
		fires: map[string][]string{
			workerStops:    whileNotRunning("billing/eu"),
			databaseGoes:   whileDatabaseIsGone("billing/eu"),
			receiverIsDown: whileReceiverIsDown("billing/eu"),
		},
	},
}

// TestSetups runs each set-up with real workers and servers, and feeds their metrics to the shipped
// alerts and dashboard.
func TestSetups(t *testing.T) {
	tier.In(t, tier.Manifests)
	t.Parallel()
	for _, setup := range setups {
		t.Run(setup.name+"/healthy", func(t *testing.T) {
			t.Parallel()
			s := newScene(t, "")
			setup.start(s)
			s.checkQuiet()
		})
		for _, fault := range []string{workerStops, databaseGoes, receiverIsDown} {
			t.Run(setup.name+"/"+fault, func(t *testing.T) {
				t.Parallel()
				s := newScene(t, fault)
				setup.start(s)
				s.checkLoud(setup.fires[fault])
			})
		}
	}
}

// checkQuiet checks that nothing reports a fault, at rest or during a delivery.
func (s *scene) checkQuiet() {
	noise := func(recorded ...snapshot) []string {
		if len(s.targets) == 0 {
			return nil
		}
		var l timeline
		l.repeat(s.T, recorded, time.Duration(3*len(recorded))*step, false)
		return l.noise(s.T, len(recorded))
	}
	pgtest.Eventually(s, func() error { // The start is over after the first count and the first sweep.
		if found := noise(s.scrape()); found != nil {
			return fmt.Errorf("after the start: %q", found)
		}
		return nil
	})
	expect.List(s, "alerts and panels", noise(s.recordTraffic()...), nil)
	status, doctor, said := s.verdicts()
	if !status || !doctor {
		s.Error(said)
	}
}

// checkLoud causes the scene's fault, and checks that exactly the wanted alerts fire.
func (s *scene) checkLoud(want []string) {
	before := s.scrape()
	switch s.fault {
	case workerStops:
		s.stop()
	case databaseGoes:
		expect.NoError(s, s.server.Halt(s.Context(), temppg.Immediate))
		s.Cleanup(func() { expect.NoError(s, s.server.Resume(context.Background())) }) // to drop the database
	case receiverIsDown:
		s.receiver.Cut()
		for range 20 {
			s.publish(2)
		}
	}

	want = slices.Sorted(slices.Values(want))
	var texts string
	var l timeline
	pgtest.Eventually(s, func() error {
		recorded := s.recordFault()
		if len(s.targets) == 0 {
			return nil
		}
		l = timeline{}
		l.repeat(s.T, []snapshot{before}, 5*time.Minute, false)
		began := l.next
		l.repeat(s.T, recorded, phase, true)
		var got []string
		got, texts = l.firing(s.T, began)
		if !slices.Equal(got, want) {
			return fmt.Errorf("these alerts fire: %q\nwant %q\n%s", got, want, texts)
		}
		return nil
	})
	s.Logf("alerts:\n%s\ndashboard: %q", texts, l.faultsOnDashboard(s.T, l.now()))
	for _, claim := range untrue[s.fault] {
		if strings.Contains(texts, claim) {
			s.Errorf("an alert says %q", claim)
		}
	}
	if len(want) > 0 {
		return
	}
	pgtest.Eventually(s, func() error {
		status, doctor, said := s.verdicts()
		if status || (doctor && s.fault != receiverIsDown) { // A receiver's outage is only a note of doctor.
			return fmt.Errorf("no alert fires, and a command finds all well:\n%s", said)
		}
		return nil
	})
}
