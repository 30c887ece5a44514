package listener

import (
	"testing"
	"time"
)

func TestNew(t *testing.T) {
	t.Parallel()
	l := New(Config{})
	want := timing{listen: 10 * time.Second, interval: 15 * time.Second, echo: time.Second}
	if got := l.machine.timing; got != want {
		t.Errorf("timing %+v, want %+v", got, want)
	}
	if got := l.State(); got != (State{Reason: "starting"}) {
		t.Errorf("state %+v", got)
	}
}
