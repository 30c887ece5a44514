package health

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/poller"
)

func TestReadinessOf(t *testing.T) {
	t.Parallel()
	away := errors.New("reach the database: no route")
	// This error has several lines, because pgx reports each connection attempt separately.
	_, refused := pgconn.Connect(t.Context(), "postgres://u@127.0.0.1:1/db")
	for name, tt := range map[string]struct {
		health State
		err    error
		want   readiness
	}{
		"owner":    {State{Poller: poller.Stats{Owner: true, InFlight: 3}}, nil, readiness{Status: "ready", Role: "owner", InFlight: 3}},
		"standby":  {State{Reason: "unproven"}, nil, readiness{Status: "ready", Role: "standby"}},
		"degraded": {State{Poller: poller.Stats{Owner: true}, Degraded: true, Reason: "no echo"}, nil, readiness{Status: "ready", Role: "owner", Degraded: true, Reason: "no echo"}},
		"away":     {State{Poller: poller.Stats{Owner: true, Unsettled: 2}, Degraded: true}, away, readiness{Status: "not ready", Degraded: true, Reason: away.Error(), Unsettled: 2}},
		"refused":  {State{}, fmt.Errorf("reach the database: %w", refused), readiness{Status: "not ready", Reason: "reach the database: no connection to 127.0.0.1:1 (connect: connection refused)"}},
	} {
		if got := readinessOf(tt.health, tt.err); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}
