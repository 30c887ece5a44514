//go:build unix

package main

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox"
)

// crashingEvent is the 120th event of [drillCrashingEvent].
const crashingEvent = 4830

// crashingService is the service of [drillCrashingEvent], which runs it as a child process. It
// delivers the waiting events, and has the fault that SERVICE_FAULT names.
func crashingService(fault string) error {
	w, err := outbox.NewWorker(outbox.Config{DatabaseURL: os.Getenv("DATABASE_URL"), Group: "billing"})
	if err != nil {
		return err
	}
	w.Subscribe("Paid", "ledger", outbox.HandlerFunc(func(context.Context, *outbox.Event) error { return nil }))
	w.Subscribe("Paid", "mail", outbox.HandlerFunc(func(_ context.Context, e *outbox.Event) error {
		done := make(chan struct{})
		go func() {
			switch {
			case e.ID == crashingEvent && fault == "panic":
				panic("no template")
			case e.ID == crashingEvent && fault == "kill": // like the kernel's OOM killer
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			default:
				close(done)
			}
		}()
		<-done
		return nil
	}))
	_, err = w.Drain(context.Background())
	return err
}

// The test binary becomes the service if SERVICE_FAULT is set.
func init() {
	fault := os.Getenv("SERVICE_FAULT")
	if fault == "" {
		return
	}
	if err := crashingService(fault); err != nil {
		panic(err)
	}
	os.Exit(0)
}

// drillCrashingEvent finds and passes the one event among 1,000 that kills the process.
func drillCrashingEvent(t *testing.T, w *walkthrough) {
	service := func(fault string) string { return "SERVICE_FAULT=" + fault + " DATABASE_URL='" + w.db.URL + "' outbox" }
	w.shell(service("none"))
	w.db.Exec(t, "SELECT events.publish('account', g % 50, 'Paid', '{}') FROM generate_series(1, 1000) g")
	w.shell("! "+service("panic"), "panic: no template")
	w.shell("! OUTBOX_DEBUG_STEP=yes outbox run --sink discard --once", `OUTBOX_DEBUG_STEP is "yes"`)
	w.asOperator()

	find := w.take("OUTBOX_DEBUG_STEP")
	for _, fault := range []string{"panic", "kill"} {
		w.shell(strings.Replace(find, "./your-service", service(fault), 1), "delivering event 4830 to billing/mail\n")
	}
	w.fill("4711", "4830")
	w.fill("./your-service", service("panic"))
	w.shell("outbox events pass --all", "no events match")
	w.do("pass", "1 undelivered event", "gave up 1 event")
	w.do("SERVICE_FAULT")
	eventually(t, w.db, "4830", "SELECT COALESCE(string_agg(id::text, ','), '') FROM events.outbox WHERE published_at IS NULL")
	eventually(t, w.db, "4830 billing/mail", "SELECT string_agg(outbox_id || ' ' || subscriber, ',') FROM events.outbox_owed")
	t.Log(w.shell("outbox events show 4830", "given up by an operator"))

	w.do("retry")
	w.shell(service("none"))
	eventually(t, w.db, 0, "SELECT count(*) FROM events.outbox_owed")

	w.db.Exec(t, "SELECT events.publish('account', 1, 'Paid', to_jsonb(repeat('x', 100000)))")
	w.psql(w.take("octet_length"), "5711 | Paid")
	w.shell("! outbox events pass 5711", "waits for billing/ledger, billing/mail: name one subscriber with --subscriber")
}
