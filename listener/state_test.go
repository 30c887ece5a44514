package listener

import (
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var testTiming = timing{listen: 10 * time.Second, interval: 15 * time.Second, echo: time.Second}

// script drives a machine with a fake clock.
type script struct {
	t   *testing.T
	m   machine
	now time.Time
}

func newScript(t *testing.T) *script {
	return &script{t: t, m: machine{timing: testTiming, reason: "starting"}, now: time.Unix(1_000_000, 0)}
}

func (s *script) connect() *script { s.m.connected(s.now); return s }
func (s *script) listen() *script  { s.m.listened(s.now); return s }
func (s *script) sent() *script    { s.m.sent(s.m.seq, s.now); return s }
func (s *script) sendFailed() *script {
	s.m.sendFailed(s.m.seq, sendFault(errors.New("pool unavailable")), s.now)
	return s
}
func (s *script) lose() *script            { s.m.lost(fault{reason: "reset"}, s.now); return s }
func (s *script) suspect(r string) *script { s.m.suspect(r, s.now); return s }

func (s *script) echo() *script {
	s.t.Helper()
	if !s.m.echo(s.m.seq, s.now) {
		s.t.Fatal("the echo of the newest probe was not taken")
	}
	return s
}

func (s *script) after(d time.Duration) *script { s.now = s.now.Add(d); return s }

func (s *script) tick(want action) *script {
	s.t.Helper()
	if got := s.m.tick(s.now); got != want {
		s.t.Fatalf("tick: action %d, want %d", got, want)
	}
	return s
}

// healthy runs a normal start, up to the first echo.
func (s *script) healthy() *script {
	s.t.Helper()
	return s.connect().listen().tick(sendProbe).sent().echo()
}

func (s *script) reported() []change { return s.m.takeChanges() }

func (s *script) want(connected, healthy, degraded bool, reason string) {
	s.t.Helper()
	got := s.m.state()
	want := State{Connected: connected, Healthy: healthy, Degraded: degraded, Reason: reason, Reconnects: got.Reconnects}
	if got != want {
		s.t.Fatalf("state\n got %+v\nwant %+v", got, want)
	}
}

func (s *script) wantReported(want ...bool) {
	s.t.Helper()
	var got []bool
	for _, c := range s.reported() {
		got = append(got, c.state.Degraded)
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("reported (degraded?): %v, want %v", got, want)
	}
}

func TestMachine(t *testing.T) {
	t.Parallel()
	const (
		good = false
		bad  = true
	)
	noEcho := wentSilentFault(testTiming.echo).reason
	neverEcho := neverEchoedFault(testTiming.echo).reason

	for name, run := range map[string]func(s *script){
		"starts neither healthy nor degraded, and reports nothing": func(s *script) {
			s.want(false, false, false, "starting")
			s.connect().want(false, false, false, "starting")
			s.listen().want(true, false, false, "starting")
			s.wantReported()
		},
		"probes at once after LISTEN and not before": func(s *script) {
			s.tick(nothing).connect().tick(nothing).listen().tick(sendProbe)
		},
		"is healthy with the first echo and reports it": func(s *script) {
			s.healthy().want(true, true, false, "")
			s.wantReported(good)
			if got := s.m.state(); got.Reconnects != 0 {
				s.t.Fatalf("state %+v", got)
			}
		},
		"takes an echo that arrives before sending has returned": func(s *script) {
			s.connect().listen().tick(sendProbe).echo().sent().want(true, true, false, "")
			s.after(testTiming.echo).tick(nothing)
		},
		"probes again an interval after the echo": func(s *script) {
			s.healthy().after(testTiming.interval - 1).tick(nothing).after(1).tick(sendProbe)
		},
		"stays healthy while a probe is out": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe).sent().after(testTiming.echo-1).tick(nothing).want(true, true, false, "")
		},
		"does not count the time of sending as silence": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe)
			s.after(time.Minute).tick(nothing).sent().tick(nothing)
			s.after(testTiming.echo).tick(closeSession)
		},
		"closes a session that stops receiving probes": func(s *script) {
			s.healthy().wantReported(good)
			s.after(testTiming.interval).tick(sendProbe).sent().after(testTiming.echo).tick(closeSession)
			s.want(false, false, true, noEcho)
			s.wantReported(bad)
		},
		"advises a direct address if a session never received a probe": func(s *script) {
			s.connect().listen().tick(sendProbe).sent().after(testTiming.echo).tick(closeSession)
			s.want(false, false, true, neverEcho)
			s.wantReported(bad)
		},
		"closes a session whose LISTEN is not answered": func(s *script) {
			s.connect().after(testTiming.listen - 1).tick(nothing).after(1).tick(closeSession)
			s.want(false, false, true, listenTimeoutFault(testTiming.listen).reason)
		},
		"keeps the reason when the closed session is reported lost": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe).sent().after(testTiming.echo).tick(closeSession)
			s.lose().want(false, false, true, noEcho)
			s.wantReported(good, bad)
		},
		"has nothing due while reconnecting, however long it takes": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe).sent().lose().after(time.Hour).tick(nothing)
		},
		"is degraded until an echo, not until a reconnect": func(s *script) {
			s.healthy().lose().want(false, false, true, "reset")
			s.connect().listen().want(true, false, true, "reset")
			s.tick(sendProbe).sent().echo().want(true, true, false, "")
			s.wantReported(good, bad, good)
			if got := s.m.state().Reconnects; got != 1 {
				s.t.Fatalf("reconnects: %d", got)
			}
		},
		"reports an outage once, and how long it was": func(s *script) {
			s.healthy().reported()
			s.lose().after(time.Second).lose().after(time.Second).lose().after(time.Second)
			s.connect().listen().tick(sendProbe).sent().echo()
			changes := s.reported()
			if len(changes) != 2 || changes[0].downFor != 0 || changes[1].downFor != 3*time.Second {
				s.t.Fatalf("reported %+v", changes)
			}
		},
		"reports a persistent fault once more during an outage, and only once": func(s *script) {
			s.healthy().reported()
			password := fault{reason: "wrong password", persistent: "28P01"}
			s.lose()
			for range 3 {
				s.m.lost(password, s.now)
				s.m.lost(fault{reason: "refused"}, s.now)
			}
			changes := s.reported()
			if len(changes) != 2 || changes[0].repeated || !changes[1].repeated || changes[1].state.Reason != "wrong password" {
				s.t.Fatalf("reported %+v", changes)
			}
			s.connect().listen().tick(sendProbe).sent().echo().reported()
			s.lose().reported()
			s.m.lost(password, s.now)
			if changes := s.reported(); len(changes) != 1 {
				s.t.Fatalf("in the next outage: reported %+v", changes)
			}
		},
		"ignores the echo of a probe of an earlier session": func(s *script) {
			s.connect().listen().tick(sendProbe).sent()
			old := s.m.seq
			s.lose().connect().listen()
			if s.m.echo(old, s.now) {
				s.t.Fatal("taken before the next probe")
			}
			s.tick(sendProbe).sent()
			if s.m.echo(old, s.now) {
				s.t.Fatal("taken for the next probe")
			}
		},
		"ignores that a probe of an earlier session was sent after all": func(s *script) {
			s.connect().listen().tick(sendProbe)
			old := s.m.seq
			s.lose().connect().listen().tick(sendProbe)
			s.m.sent(old, s.now)
			s.m.sendFailed(old, sendFault(errors.New("late")), s.now)
			s.after(time.Hour).tick(nothing).want(true, false, true, "reset")
		},
		"is degraded if a probe cannot be sent, keeps the session and tries again soon": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe).sendFailed()
			s.want(true, false, true, "probe could not be sent: pool unavailable")
			s.after(testTiming.echo-1).tick(nothing).after(1).tick(sendProbe).sent().echo().want(true, true, false, "")
			s.wantReported(good, bad, good)
		},
		"a suspicion is quiet and probes at once": func(s *script) {
			s.healthy().after(time.Second).suspect("a poll was first").want(true, false, false, "a poll was first")
			s.tick(sendProbe).sent().echo().want(true, true, false, "")
			s.wantReported(good)
		},
		"a suspicion without an echo is an outage": func(s *script) {
			s.healthy().suspect("a poll was first").tick(sendProbe).sent().after(testTiming.echo).tick(closeSession)
			s.want(false, false, true, noEcho)
			s.wantReported(good, bad)
		},
		"further suspicions do not put off the deadline": func(s *script) {
			s.healthy().suspect("first").tick(sendProbe).sent()
			for range 4 {
				s.after(testTiming.echo / 4).suspect("again")
			}
			s.want(true, false, false, "first")
			s.tick(closeSession)
		},
		"a suspicion while a probe is out waits for that one": func(s *script) {
			s.healthy().after(testTiming.interval).tick(sendProbe).sent().suspect("a poll was first").tick(nothing)
			s.echo().want(true, true, false, "")
		},
		"a suspicion says nothing new about a listener that is not healthy": func(s *script) {
			s.suspect("a poll was first").want(false, false, false, "starting")
			s.healthy().lose().suspect("a poll was first").want(false, false, true, "reset")
		},
		"is quiet when stopped": func(s *script) {
			s.healthy().reported()
			s.m.stopped()
			s.want(false, false, false, "stopped")
			s.after(time.Hour).tick(nothing).wantReported()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(newScript(t))
		})
	}
}

// TestMachineKeepsItsPromises compares the machine with a simple model over random histories. The
// model tracks the session, the outstanding probe, and whether a fault has followed the last echo.
func TestMachineKeepsItsPromises(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var (
			m   = machine{timing: testTiming}
			now = time.Unix(1_000_000, 0)

			session         bool      // a session is open
			listening       bool      // its LISTEN has completed
			closed          bool      // the machine has asked to close it
			opened          time.Time // start of the session
			out             uint64    // outstanding probe, or 0
			pending         bool      // that probe is still being sent
			sentAt          time.Time // time at which the send returned
			healthy         bool      // no fault or suspicion has followed the last echo
			reportedHealthy bool      // the last reported change was to healthy
			anyReported     bool      // at least one change was reported
			listens         int64     // number of sessions that completed LISTEN
			issued          = map[uint64]bool{}

			// A session without any echo is the only persistent fault in this model.
			echoed        bool // the session has received an echo
			faultReported bool // the fault was already reported in this outage
			mayRepeat     bool // the fault may be reported now
		)
		bad := func() {
			healthy = false
			out = 0
			pending = false
		}
		// Mostly the newest probe, so that histories with echoes are common.
		drawProbe := func(t *rapid.T) uint64 {
			return rapid.OneOf(rapid.Just(m.seq), rapid.Just(m.seq), rapid.Uint64Range(0, m.seq+1)).Draw(t, "seq")
		}

		t.Repeat(map[string]func(*rapid.T){
			"time passes": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.Int64Range(1, int64(20*time.Second)).Draw(t, "d")))
			},
			"tick": func(t *rapid.T) {
				switch m.tick(now) {
				case sendProbe:
					if !listening || closed || out != 0 {
						t.Fatalf("probe sent: listening %v, closed %v, probe %d out", listening, closed, out)
					}
					if issued[m.seq] {
						t.Fatalf("probe %d sent twice", m.seq)
					}
					issued[m.seq] = true
					out = m.seq
					pending = true
				case closeSession:
					overdueListen := session && !listening && !now.Before(opened.Add(testTiming.listen))
					overdueEcho := out != 0 && !pending && !now.Before(sentAt.Add(testTiming.echo))
					if closed || !overdueListen && !overdueEcho {
						t.Fatal("a session was closed before any deadline")
					}
					mayRepeat = overdueEcho && !echoed && !faultReported
					faultReported = faultReported || mayRepeat
					closed = true
					bad()
				case nothing:
					if out != 0 && !pending && !now.Before(sentAt.Add(testTiming.echo)) {
						t.Fatal("an overdue echo was not noticed")
					}
					if session && !closed && !listening && !now.Before(opened.Add(testTiming.listen)) {
						t.Fatal("an overdue LISTEN was not noticed")
					}
				}
			},
			"connect": func(t *rapid.T) {
				if session {
					t.Skip()
				}
				m.connected(now)
				session = true
				opened = now
				echoed = false
			},
			"listen": func(t *rapid.T) {
				if !session || listening {
					t.Skip()
				}
				m.listened(now)
				if !closed {
					listening = true
					listens++
				}
			},
			"lose": func(*rapid.T) {
				m.lost(fault{reason: "lost"}, now)
				session = false
				listening = false
				closed = false
				bad()
			},
			"sent": func(t *rapid.T) {
				seq := drawProbe(t)
				m.sent(seq, now)
				if pending && seq == out {
					pending = false
					sentAt = now
				}
			},
			"unsent": func(t *rapid.T) {
				seq := drawProbe(t)
				m.sendFailed(seq, fault{reason: "unsent"}, now)
				if pending && seq == out {
					bad()
				}
			},
			"echo": func(t *rapid.T) {
				seq := drawProbe(t)
				taken := m.echo(seq, now)
				if want := out != 0 && seq == out; taken != want {
					t.Fatalf("echo of probe %d taken: %v, probe %d is out", seq, taken, out)
				}
				if taken {
					out = 0
					pending = false
					healthy = true
					echoed = true
					faultReported = false
				}
			},
			"suspect": func(*rapid.T) {
				before := m.due
				m.suspect("a poll was first", now)
				if out != 0 && m.due != before {
					t.Fatal("a suspicion moved the deadline of a probe that is out")
				}
				healthy = false
			},
			"": func(t *rapid.T) {
				state := m.state()
				if state.Healthy != healthy {
					t.Fatalf("healthy: %v, the model says %v", state.Healthy, healthy)
				}
				if state.Healthy && (state.Degraded || state.Reason != "" || !state.Connected) {
					t.Fatalf("contradictory: %+v", state)
				}
				if want := listening && !closed; state.Connected != want {
					t.Fatalf("connected: %v, the model says %v", state.Connected, want)
				}
				if want := max(0, listens-1); state.Reconnects != want {
					t.Fatalf("reconnects: %d, the model says %d", state.Reconnects, want)
				}
				for _, c := range m.takeChanges() {
					if c.repeated {
						if !mayRepeat {
							t.Fatal("a transient fault was reported again")
						}
						mayRepeat = false
						continue
					}
					if now := !c.state.Degraded; anyReported && now == reportedHealthy {
						t.Fatalf("reported twice that healthy is %v", now)
					}
					reportedHealthy = !c.state.Degraded
					anyReported = true
				}
				if state.Degraded && (!anyReported || reportedHealthy) || state.Healthy && (!anyReported || !reportedHealthy) {
					t.Fatalf("%+v was not reported", state)
				}
				if state.Connected && out == 0 && m.due.IsZero() {
					t.Fatal("no probe is out and none is due: a silent connection would go unnoticed")
				}
			},
		})
	})
}
