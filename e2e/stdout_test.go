package e2e_test

import (
	"bufio"
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

// A full pipe is back-pressure: no attempt is used up, and nothing is printed twice when the reader
// resumes.
func TestReaderThatPauses(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		reader.Close()
		writer.Close()
	})
	stdout, err := sink.NewStdout(writer, "/test")
	if err != nil {
		t.Fatal(err)
	}
	db := pgtest.Database(t)
	// The handler timeout expires long before the reader resumes.
	cfg := outbox.Config{DatabaseURL: db.URL, HandlerTimeout: 10 * time.Millisecond}
	w := startWorker(t, cfg, func(w *outbox.Worker) { w.Subscribe(outbox.AnyType, "printer", stdout) })

	const events = 500 // more than a pipe holds
	for range events {
		publish1(t, db.Pool, newMessage("Placed"))
	}
	waitHealth(t, w, "degraded", func(h outbox.Health) bool {
		return h.Degraded && strings.HasPrefix(h.Reason, "the receiver of printer has taken nothing since ")
	})
	checkFailures(t, db, 0, "retry_count > 0")

	seen := map[string]int{}
	lines := bufio.NewReader(reader)
	for range events {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			t.Fatalf("read %q and the error %v, want a whole line", line, err)
		}
		var e struct{ OutboxID string }
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("line = %q (%v), want JSON: a timeout must not tear a line", line, err)
		}
		seen[e.OutboxID]++
	}
	if len(seen) != events {
		t.Errorf("the lines have %d different events, want %d: a full pipe repeats none", len(seen), events)
	}
	eventually(t, db.Pool, events, isDelivered)
	waitHealth(t, w, "well", func(h outbox.Health) bool { return !h.Degraded })
	for _, name := range []string{`"receiver_stalled"`, `"receiver_resumed"`} {
		if n := strings.Count(w.log.String(), name); n != 1 {
			t.Errorf("%s is logged %d times, want 1: the reader has paused once", name, n)
		}
	}
	w.checkNoAttemptUsed(db)
}
