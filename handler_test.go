package outbox

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/lib/logging"
)

// delayLog outlives its test, because a process warns only once, also with -count.
var delayLog bytes.Buffer

// This test is not parallel, because it replaces the default log.
func TestDelayWithoutErrorWarnsOnce(t *testing.T) {
	log := &delayLog
	before := log.String()
	previous := logging.Default
	logging.Default = zerolog.New(log)
	defer func() { logging.Default = previous }()

	expect.NoError(t, RetryAfter(0, nil))
	expect.NoError(t, Throttled(0, nil))
	expect.Error(t, RetryAfter(time.Minute, errors.New("not yet")), "not yet")
	expect.Error(t, Throttled(time.Minute, errors.New("not yet")), "not yet")
	expect.Equal(t, "the log", log.String(), before, "there was no delay, or an error")

	for range 2 {
		for _, wrap := range []func(time.Duration, error) error{RetryAfter, Throttled} {
			expect.NoError(t, wrap(time.Minute, nil))
		}
		expect.NoError(t, dispatch.RetryAfter(time.Minute, nil))
		expect.NoError(t, dispatch.Throttled(time.Minute, nil))
	}
	for text, want := range map[string]int{
		"delay_without_error": 4, "handler_test.go:": 4, `"RetryAfter"`: 2, `"Throttled"`: 2,
	} {
		expect.Equal(t, text, strings.Count(log.String(), text), want, "each call site warns once")
	}
}
