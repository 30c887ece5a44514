package health

import (
	"errors"
	"testing"

	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

func TestHealthReason(t *testing.T) {
	t.Parallel()
	h := newState(poller.Stats{Owner: true, SettleCause: errors.New("failed to connect:\n\t127.0.0.1:1: refused\n\t[::1]:1: refused")}, listener.State{}, nil, nil)
	want := "delivered events cannot be marked as published: failed to connect: 127.0.0.1:1: refused [::1]:1: refused"
	if !h.Degraded || h.Reason != want {
		t.Errorf("degraded %v, %q, want %q", h.Degraded, h.Reason, want)
	}
}
