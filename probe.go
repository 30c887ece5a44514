package outbox

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// readyTimeout limits the query of [Worker.ReadyHandler].
const readyTimeout = 2 * time.Second

// LiveHandler answers a liveness probe with 200 while the process runs. It does not check the
// database, because a restart of the worker would not repair one. `outbox run --admin-addr` serves
// it as /livez.
func (w *Worker) LiveHandler() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		answerProbe(rw, http.StatusOK, map[string]string{"status": "alive"})
	})
}

// ReadyHandler answers a readiness probe within two seconds: 200 while [Worker.Check] returns nil,
// else 503. `outbox run --admin-addr` serves it as /readyz. The body is JSON:
//
//	status     "ready" or "not ready"
//	role       "owner" or "standby"; absent if it is not ready
//	partitions how many of the 64 partitions it handles
//	degraded   true if something is wrong but the worker still works
//	reason     what is wrong, on one line; absent if nothing is
//	in_flight  events that were fetched and whose outcome is not written yet
//	unsettled  events that were handled and whose outcome is not written yet
//
// The header Outbox-Unchecked says what the probe cannot see, and which commands can.
func (w *Worker) ReadyHandler() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
		defer cancel()
		err := w.Check(ctx) // first, since Health shows what it finds
		code := http.StatusOK
		if err != nil {
			code = http.StatusServiceUnavailable
		}
		rw.Header().Set("Outbox-Unchecked", unchecked)
		answerProbe(rw, code, readinessOf(w.Health(), err))
	})
}

// unchecked keeps an operator from reading "ready" as "the outbox is healthy".
const unchecked = "failed or late events, other workers, schema damage, bloat and connection limits; run `outbox status` and `outbox doctor`"

// readiness is the body of the answer of a readiness probe.
type readiness struct {
	Status     string `json:"status"`
	Role       string `json:"role,omitempty"`
	Partitions int    `json:"partitions"`
	Degraded   bool   `json:"degraded"`
	Reason     string `json:"reason,omitempty"`
	InFlight   int    `json:"in_flight"`
	Unsettled  int    `json:"unsettled"`
}

func readinessOf(h Health, err error) readiness {
	r := readiness{Status: "ready", Role: "standby", Partitions: h.Partitions, Degraded: h.Degraded, InFlight: h.InFlight, Unsettled: h.Unsettled}
	if h.Owner {
		r.Role = "owner"
	}
	if h.Degraded {
		r.Reason = h.Reason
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
	_ = json.NewEncoder(w).Encode(body) // whoever asked has gone
}
