package session

import (
	"strings"
	"testing"
	"time"
)

func TestLeaseEndsWithoutAnswers(t *testing.T) {
	s := &Session{}
	s.answered.Store(int64(time.Since(started) - 2*Lease))
	if s.Alive() {
		t.Error("handlers may start although the server has not answered for long")
	}
}

func TestWaitsWhileTheServerWorks(t *testing.T) {
	var late error
	s := &Session{late: func(err error) { late = err }}
	s.judge(t.Context(), 24*time.Hour, "active", nil)
	if late == nil || s.cause.Load() != nil {
		t.Errorf("reported %v, given up: %t", late, s.cause.Load() != nil)
	}
}

func TestLateStatementBlamesOnlyAPossibleLock(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]string{"active": "waits for no lock", "blocked": "hold a lock", "hidden": "hold a lock"} {
		err := errLate(time.Minute, state)
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", state, err)
		}
	}
}
