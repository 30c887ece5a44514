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

// ReadyHandler answers a readiness probe within two seconds: with 200 if [Worker.Check] returns
// nil, and with 503 otherwise. `outbox run --admin-addr` serves it as /readyz. The body is a JSON
// object:
//
//	status      "ready" or "not ready"
//	role        "owner" or "standby"; absent if the worker is not ready
//	partitions  the number of partitions, out of 64, that the worker holds
//	degraded    true if the worker keeps running despite a fault
//	reason      the fault, in one line; absent if there is none
//	in_flight   the number of fetched events whose outcome is not written yet
//	unsettled   the number of handled events whose outcome is not written yet
//
// The Outbox-Unchecked header lists the problems that the probe cannot detect, and the commands
// that can.
func (w *Worker) ReadyHandler() http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), readyTimeout)
		defer cancel()
		err := w.Check(ctx) // Check runs first, because Health reports its findings.
		code := http.StatusOK
		if err != nil {
			code = http.StatusServiceUnavailable
		}
		rw.Header().Set("Outbox-Unchecked", unchecked)
		answerProbe(rw, code, readinessOf(w.Health(), err))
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

func readinessOf(h Health, err error) readiness {
	r := readiness{
		Status:     "ready",
		Role:       "standby",
		Partitions: h.Partitions,
		Degraded:   h.Degraded,
		InFlight:   h.InFlight,
		Unsettled:  h.Unsettled,
	}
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
	_ = json.NewEncoder(w).Encode(body) // A write fails only if the client has disconnected.
}
