package session

import (
	"context"
	"errors"
	"time"
)

const (
	// pingEvery is how long a session may be unused before a ping.
	pingEvery = 100 * time.Millisecond
	// pingShare round trips pass between two pings, up to pingAtLeast: a fetch must wait for a ping.
	pingShare   = 20
	pingAtLeast = Silence / 3
)

// pinger knows when an idle session is to be pinged. A ping is a bare Sync message, which costs the
// server no transaction.
type pinger struct {
	timer    *time.Timer
	last     time.Duration // since started
	quickest time.Duration // round trip; 0: not known
}

// StartPings calls wake whenever [Session.Ping] is due, until stop is called. [Silence] then counts
// from the last answer. Call it before Watch.
func (s *Session) StartPings(wake func()) (stop func() bool) {
	s.pings = &pinger{timer: time.AfterFunc(pingEvery, wake)}
	s.silence = Silence - pingEvery - leastTransit
	return s.pings.timer.Stop
}

// Ping pings the server if that is due, and reports false if the session has failed. Call it
// between statements, before each wait.
func (s *Session) Ping(ctx context.Context) bool {
	p := s.pings
	if p == nil {
		return true
	}
	now := time.Since(started)
	every := min(max(pingEvery, pingShare*p.quickest), pingAtLeast)
	if due := max(p.last, time.Duration(s.answered.Load())) + every; now < due {
		p.timer.Reset(due - now)
		return true
	}
	err := s.watched(ctx, func(ctx context.Context) error {
		pipeline := s.conn.PgConn().StartPipeline(ctx)
		return errors.Join(pipeline.Sync(), pipeline.Close())
	})
	if err != nil {
		s.cause.CompareAndSwap(nil, &err)
		s.interrupt()
		Close(ctx, s.conn)
		return false
	}
	p.last = time.Since(started)
	took := p.last - now
	s.NoteRoundTrip(took)
	if p.quickest == 0 || took < p.quickest {
		p.quickest = took
	}
	p.timer.Reset(every)
	return true
}

// NoteRoundTrip takes in how long a trivial answer took. A slow one makes the session more patient,
// until many quick ones have followed.
func (s *Session) NoteRoundTrip(took time.Duration) {
	s.roundTrip.Store(max(int64(took), s.roundTrip.Load()/8*7))
}
