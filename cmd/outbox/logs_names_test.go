package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestCommandsAcceptLoggedSubscribers(t *testing.T) {
	t.Parallel()
	for _, group := range []string{"", "billing"} {
		t.Run("group="+group, func(t *testing.T) {
			t.Parallel()
			db := pgtest.Database(t)
			insert(t, db, 1)
			receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusUnprocessableEntity)
			}))
			defer receiver.Close()
			run := []string{
				"run", "--once", "--group=" + group,
				"--sink", "ledger=" + receiver.URL,
				"--sink", "stream=redis://" + receiver.Listener.Addr().String(), // not a Redis
				"--sink-types", "stream=Sent",
			}

			logged := make(map[string]bool)
			for range 2 { // The second run finds the subscribers paused.
				for text := range strings.Lines(outboxOn(t, db, run...).stderr) {
					var line struct {
						Message    string
						Subscriber string
						Waiting    []string
					}
					err := json.Unmarshal([]byte(text), &line)
					if err != nil {
						t.Fatalf("%s: %v", text, err)
					}
					message, _, _ := strings.Cut(line.Message, ":")
					for _, name := range append(line.Waiting, line.Subscriber) {
						if name == "" {
							continue
						}
						logged[message] = true
						outboxOn(t, db, "pause", name).succeeds(t)
						outboxOn(t, db, "events", "list", "--subscriber", name).succeeds(t)
					}
				}
			}
			for _, message := range []string{"sink_not_ready", "event_dead", "drained"} {
				if !logged[message] {
					t.Errorf("no line %s names a subscriber", message)
				}
			}
		})
	}
}
