package message

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox/sink"
)

// stuckReader ignores its context while it connects, as the clients of RabbitMQ and Redis do.
type stuckReader struct {
	Reader
	connecting, release, closed chan struct{}
}

func (r stuckReader) Connect(ctx context.Context) error {
	close(r.connecting)
	<-r.release
	return ctx.Err()
}

func (r stuckReader) Close() { close(r.closed) }

func TestSourceStopsWhileTheBrokerIsSilent(t *testing.T) {
	t.Parallel()
	r := stuckReader{connecting: make(chan struct{}), release: make(chan struct{}), closed: make(chan struct{})}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- NewSource(new(sink.Address), "ce_", r).Run(ctx, nil) }()
	<-r.connecting
	stop()
	select {
	case err := <-ended:
		if err != nil {
			t.Error(err)
		}
	case <-r.closed:
		t.Error("the reader was closed during another call")
	case <-time.After(time.Minute):
		t.Error("the source waits for the broker")
	}
	close(r.release)
	<-r.closed
}

// A broker restarts, and then refuses the user. The first error must not hide the lasting one.
func TestRetrierLogsALastingCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := retrier{log: zerolog.New(&log), failureLog: "broker_away"}
		r.recordFailure(errors.New("closed"))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		r.retry(ctx, func() error { return errors.New("refused") })
		if strings.Count(log.String(), "closed") != 1 || strings.Count(log.String(), "refused") != 1 {
			t.Errorf("want each cause once:\n%s", &log)
		}
	})
}
