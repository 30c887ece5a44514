//go:build unix

package main

import (
	"context"
	"fmt"
	"log"
	"os"
	ossignal "os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/operate/status"
)

// asHungService has a connection URL, and turns the test binary into [runHungService].
const asHungService = "OUTBOX_TEST_AS_HUNG_SERVICE"

func init() {
	if url := os.Getenv(asHungService); url != "" {
		log.Fatal(runHungService(url))
	}
}

// runHungService is a program like the README's, whose handler never returns.
func runHungService(url string) error {
	ctx, stop := ossignal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	defer log.Print("closing the pool")
	worker, err := outbox.NewWorker(outbox.Config{Pool: pool, Group: "billing", ShutdownGrace: time.Millisecond})
	if err != nil {
		return err
	}
	err = worker.Subscribe(outbox.AnyType, "mail", outbox.TypedTx(pool, func(context.Context, pgx.Tx, *outbox.Event, int) error {
		log.Print("hanging")
		select {}
	}))
	if err != nil {
		return err
	}
	return worker.Run(ctx)
}

func TestDrillServiceOutlivesItsWorker(t *testing.T) {
	t.Parallel()
	d := newDrill(t, pgtest.Database(t))
	d.publishLate(1)
	service := process(t, []string{asHungService + "=" + d.db.URL})
	said := begin(t, service)
	said.waitFor(t, contains("hanging"))
	// This role cannot see that the worker is in its first minute, in which it is never stuck.
	_, other := d.db.AsWorker(t)
	d.url = other.URL
	v := d.observe(expectedTexts{all: []string{"mail is stuck", fmt.Sprint("kill -9 ", service.Process.Pid)}})

	remedies := d.remedies(v, status.ProblemStuck)
	d.follow(remedies[0].Command)
	said.waitFor(t, contains("closing the pool"))
	d.follow(remedies[1].Command)
	if got := exitCode(t, service); got != -1 {
		t.Errorf("got the exit code %d, want an end by a signal", got)
	}
	d.startWorker(d.db, "--group", "billing")
	d.ended("is stuck")
	d.delivered("1")
}
