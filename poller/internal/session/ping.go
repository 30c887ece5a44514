package session

import (
	"context"
	"errors"
	"time"
)

const (
	// minPingInterval is the shortest idle time before a ping.
	minPingInterval = 100 * time.Millisecond
	// roundTripsPerPing lengthens the interval on a slow network, because a fetch has to wait for a
	// ping in progress.
	roundTripsPerPing = 20
	// maxPingInterval is the longest idle time before a ping.
	maxPingInterval = SilenceTimeout / 3
)

// pinger schedules the pings that detect a dead connection while the session is idle. A ping is a
// bare Sync message, which does not start a transaction on the server.
type pinger struct {
	timer        *time.Timer
	last         time.Duration // time of the last ping, as an offset from the variable epoch
	minRoundTrip time.Duration // 0 before the first ping
}

// StartPings calls wake whenever [Session.Ping] is due, until stop is called. It also shortens the
// watchdog's timeout to allow for the idle time before a ping, so that a dead connection is
// detected about [SilenceTimeout] after the last response. Call it before [Session.StartWatchdog].
func (s *Session) StartPings(wake func()) (stop func() bool) {
	s.pings = &pinger{timer: time.AfterFunc(minPingInterval, wake)}
	s.silence = SilenceTimeout - minPingInterval - minTransitTime
	return s.pings.timer.Stop
}

// Ping pings the server if a ping is due. It returns false if the session has failed. Call it
// between statements, before each wait.
func (s *Session) Ping(ctx context.Context) bool {
	p := s.pings
	if p == nil {
		return true
	}
	now := time.Since(epoch)
	interval := min(max(minPingInterval, roundTripsPerPing*p.minRoundTrip), maxPingInterval)
	if due := max(p.last, time.Duration(s.respondedAt.Load())) + interval; now < due {
		p.timer.Reset(due - now)
		return true
	}
	err := s.withWatchdog(ctx, func(ctx context.Context) error {
		pipeline := s.conn.PgConn().StartPipeline(ctx)
		return errors.Join(pipeline.Sync(), pipeline.Close())
	})
	if err != nil {
		s.abortCause.CompareAndSwap(nil, &err)
		s.interrupt()
		Close(ctx, s.conn)
		return false
	}
	p.last = time.Since(epoch)
	took := p.last - now
	s.RecordRoundTrip(took)
	if p.minRoundTrip == 0 || took < p.minRoundTrip {
		p.minRoundTrip = took
	}
	p.timer.Reset(interval)
	return true
}

// RecordRoundTrip records the duration of a trivial request. The session keeps a decaying maximum,
// so after a slow round trip the watchdog waits longer before it declares the connection dead.
func (s *Session) RecordRoundTrip(took time.Duration) {
	s.roundTrip.Store(max(int64(took), s.roundTrip.Load()/8*7))
}
