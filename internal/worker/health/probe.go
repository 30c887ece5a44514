package health

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// readyTimeout limits the check of [ReadyHandler], and each periodic query for obstacles.
const readyTimeout = 2 * time.Second

// LiveHandler answers a liveness probe.
func LiveHandler() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		answerProbe(rw, http.StatusOK, map[string]string{"status": "alive"})
	})
}

// ReadyHandler answers a readiness probe with the results of check and state.
func ReadyHandler(check func(context.Context) error, state func() State) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
		defer cancel()
		err := check(ctx) // The check runs first, because the state reports its findings.
		code := http.StatusOK
		if err != nil {
			code = http.StatusServiceUnavailable
		}
		rw.Header().Set("Outbox-Unchecked", unchecked)
		answerProbe(rw, code, readinessOf(state(), err))
	})
}

// unchecked is the value of the Outbox-Unchecked header. It warns operators that a ready worker
// does not imply a healthy outbox.
const unchecked = "failed or late events, other workers, schema damage, bloat and connection limits; run `outbox status` and `outbox doctor`"

// readiness is the response body of a readiness probe.
type readiness struct {
	Status     string `json:"status"`
	Role       string `json:"role,omitempty"`
	Partitions int    `json:"partitions"`
	Degraded   bool   `json:"degraded"`
	Reason     string `json:"reason,omitempty"`
	InFlight   int    `json:"in_flight"`
	Unsettled  int    `json:"unsettled"`
}

func readinessOf(s State, err error) readiness {
	r := readiness{
		Status:     "ready",
		Role:       "standby",
		Partitions: s.Poller.Partitions,
		Degraded:   s.Degraded,
		InFlight:   s.Poller.InFlight,
		Unsettled:  s.Poller.Unsettled,
	}
	if s.Poller.Owner {
		r.Role = "owner"
	}
	if s.Degraded {
		r.Reason = s.Reason
	}
	if err != nil {
		r.Status = "not ready"
		r.Role = ""
		r.Reason = errtext.Line(err)
	}
	return r
}

func answerProbe(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // A write fails only if the client has disconnected.
}
