package session

import (
	"strings"
	"testing"
	"time"
)

func TestLeaseEndsWithoutAnswers(t *testing.T) {
	s := &Session{}
	s.respondedAt.Store(int64(time.Since(epoch) - 2*Lease))
	if s.Alive() {
		t.Error("handlers may start although the server has not answered for long")
	}
}

func TestWaitsWhileTheServerWorks(t *testing.T) {
	var late error
	s := &Session{onSlow: func(err error) { late = err }}
	s.handleSilence(t.Context(), 24*time.Hour, "active", nil)
	if late == nil || s.abortCause.Load() != nil {
		t.Errorf("reported %v, given up: %t", late, s.abortCause.Load() != nil)
	}
}

func TestLateStatementBlamesOnlyAPossibleLock(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]string{"active": "waits for no lock", "blocked": "hold a lock", "hidden": "hold a lock"} {
		err := slowStatementError(time.Minute, state)
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", state, err)
		}
	}
}
