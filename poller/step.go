package poller

import (
	"fmt"
	"os"
	"time"

	"github.com/outbox/outbox/poller/internal/queue"
)

// stepVariable turns on step mode, which finds an event that kills the process. It is an
// environment variable so that an operator can set it without building the service again.
const stepVariable = "OUTBOX_DEBUG_STEP"

// stepFromEnvironment returns the pause after each event in step mode, or 0 if that mode is off.
func stepFromEnvironment() (time.Duration, error) {
	text := os.Getenv(stepVariable)
	if text == "" {
		return 0, nil
	}
	step, err := time.ParseDuration(text)
	if err != nil || step < 0 || step > time.Second {
		return 0, fmt.Errorf("%s is %q: use a duration of up to 1s, such as 10ms", stepVariable, text)
	}
	return step, nil
}

// announceStep names the next event. It bypasses the logger, which may filter or buffer the last
// line before a crash.
func (p *Poller) announceStep(r *queue.Row) {
	fmt.Fprintf(os.Stderr, "%s: delivering event %d to %s\n", stepVariable, r.ID, p.cfg.readers()[r.Subscriber].Name)
}
