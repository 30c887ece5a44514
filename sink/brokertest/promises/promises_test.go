package promises

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/baggage"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/operate/actions"
	"github.com/outbox/outbox/metrics"
	"github.com/outbox/outbox/tracing"
)

// TestPromises runs each of the promises against each of the [kinds] of handler.
func TestPromises(t *testing.T) {
	for promise, row := range promises {
		t.Run(promise, func(t *testing.T) {
			t.Parallel()
			row(newScenario(t))
		})
	}
}

var errNo = errors.New("the receiver says no")

const always = math.MaxInt

// Each promise sets up a worker and runs it. It then says what holds, and for which kinds that is
// deliberately different.
var promises = map[string]func(sc *scenario){
	// Middleware

	"a middleware sees every event": func(sc *scenario) {
		sc.middleware = []outbox.Middleware{func(next outbox.Handler) outbox.Handler {
			return outbox.HandlerFunc(func(ctx context.Context, e *outbox.Event) error {
				if e.ID == culprit {
					return nil
				}
				return next.Handle(ctx, e)
			})
		}}
		sc.run()
		warned := func(warning string, times int) check {
			return func(t *testing.T, s *subscriber) {
				s.wantArrived(t, allBut(culprit))
				expect.Equal(t, "warnings with "+warning, s.warnings(warning), times)
			}
		}
		sc.holds(warned("middleware", 0),
			except(sharedTxs, "it gives up sharing for that", warned("sharing_off", 1)),
			except(slices.Concat(batchHandlers, brokers), "it gives up batches for that", warned("batches_off", 1)))
	},

	"a middleware cannot hide a panic": func(sc *scenario) {
		sc.middleware = []outbox.Middleware{func(next outbox.Handler) outbox.Handler {
			return wrapper{next, func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error {
				defer func() { _ = recover() }()
				return next(ctx, events)
			}}
		}}
		sc.config.MaxAttempts = 1
		sc.failCulprit(always, func() error { panic(errNo) })
		sc.run()
		sc.holds(culpritDiesOf("a middleware hid that"))
	},

	"a BatchWrapper may sort and filter": func(sc *scenario) {
		const filtered = 7
		sc.middleware = []outbox.Middleware{func(next outbox.Handler) outbox.Handler {
			return wrapper{next, func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error {
				slices.Reverse(events)
				return next(ctx, slices.DeleteFunc(events, func(e *outbox.Event) bool { return e.ID == filtered }))
			}}
		}}
		sc.failCulprit(always, func() error { return outbox.Undeliverable(errNo) })
		sc.run()
		sc.holds(func(t *testing.T, s *subscriber) {
			s.wantArrived(t, allBut(culprit, filtered))
			expect.List(t, "failures", s.failures(t, "true"), []int64{culprit})
			expect.Equal(t, "warnings about batches", s.warnings("batches_"), 0)
		})
	},

	// The context

	"the correlation id and the cause are passed on": func(sc *scenario) {
		sc.runUntil(outbox.WithCorrelationID(sc.t.Context(), "start-up"), (*subscriber).isDone)
		sc.holds(
			eachCall(func(t *testing.T, c call) {
				expect.Equal(t, "correlation id", outbox.CorrelationID(c.ctx), correlationOf(c.ID))
				expect.Equal(t, "causation id", outbox.CausationID(c.ctx), c.PublicID.String())
			}),
			except(batchHandlers, "a batch has no single cause", eachCall(func(t *testing.T, c call) {
				expect.Equal(t, "ids", outbox.CorrelationID(c.ctx)+outbox.CausationID(c.ctx), "")
			})),
			except(sinks, "it sends a header", eachArrival(func(t *testing.T, a arrival) {
				expect.Equal(t, "source", a.message.Attribute("source"), "/outbox", "only a webhook needs a Source")
				expect.Equal(t, "correlationid", a.message.Attribute("correlationid"), correlationOf(a.ID))
			})))
	},

	"Run passes on its attributes": func(sc *scenario) {
		sc.runUntil(outbox.WithAttribute(sc.t.Context(), "region", "eu"), (*subscriber).isDone)
		sc.holds(eachCall(func(t *testing.T, c call) {
			expect.Equal(t, "region", outbox.AttributesFromContext(c.ctx).Get("region"), "eu")
		}))
	},

	"Drain keeps its caller's values to itself": func(sc *scenario) {
		type ownKey struct{}
		request := &outbox.Event{PublicID: [16]byte{1}}
		request.Metadata.CorrelationID = "request"
		request.Metadata.TraceParent = traceParentOf(99)
		tenant, err := baggage.Parse("tenant=acme")
		expect.NoError(sc.t, err)
		ctx := outbox.WithAttribute(event.NewContext(sc.t.Context(), request), "tenant", "acme")
		ctx, _ = sdktrace.NewTracerProvider().Tracer("").Start(baggage.ContextWithBaggage(ctx, tenant), "request")
		sc.drain(context.WithValue(ctx, ownKey{}, true))
		sc.holds(
			eachCall(func(t *testing.T, c call) {
				for value, inherited := range map[string]bool{
					"attribute":      outbox.AttributesFromContext(c.ctx).Get("tenant") != "",
					"correlation id": outbox.CorrelationID(c.ctx) == outbox.CorrelationID(ctx),
					"causation id":   outbox.CausationID(c.ctx) == outbox.CausationID(ctx),
					"traceparent":    event.TraceParent(c.ctx) == event.TraceParent(ctx),
					"own value":      c.ctx.Value(ownKey{}) != nil,
					"span":           trace.SpanContextFromContext(c.ctx).IsValid(),
					"baggage":        baggage.FromContext(c.ctx).Len() > 0,
				} {
					expect.Equal(t, "has the caller's "+value, inherited, false)
				}
			}),
			except(sinks, "it sends the event's trace", eachArrival(func(t *testing.T, a arrival) {
				expect.Equal(t, "traceparent", cmp.Or(a.message.Headers["traceparent"], a.message.Attribute("traceparent")), traceParentOf(a.ID))
			})))
	},

	"each call has a span that links to the publisher": func(sc *scenario) {
		sc.middleware = []outbox.Middleware{tracing.Middleware(tracing.WithTracerProvider(sdktrace.NewTracerProvider()))}
		sc.run()
		linked := func(wantShared bool) check {
			return func(t *testing.T, s *subscriber) {
				shared := false
				eachCall(func(t *testing.T, c call) {
					links := trace.SpanFromContext(c.ctx).(sdktrace.ReadOnlySpan).Links()
					isPublisher := func(l sdktrace.Link) bool { return l.SpanContext.TraceID() == traceOf(c.ID) }
					expect.Equal(t, "links to the publisher", slices.ContainsFunc(links, isPublisher), true)
					shared = shared || len(links) > 1
				})(t, s)
				if s.warnings("a shared transaction took") == 0 { // A stalled machine ends sharing.
					expect.Equal(t, "events share a span", shared, wantShared)
				}
			}
		}
		sc.holds(linked(false), except(slices.Concat(sharedTxs, batchHandlers, brokers), "a batch is one span", linked(true)))
	},

	// Limits

	"a timeout cancels the context, and uses an attempt": func(sc *scenario) {
		sc.options = []outbox.SubscribeOption{outbox.WithTimeout(time.Second)}
		sc.script = func(ctx context.Context, s *subscriber, e *outbox.Event) error {
			if e.ID != culprit || e.Attempt > 1 {
				return nil
			}
			<-ctx.Done()
			if slices.Contains(sinks, s.kind) {
				return nil // The sink gets the expired context.
			}
			return ctx.Err()
		}
		sc.run()
		timedOut := func(want bool) check {
			return func(t *testing.T, s *subscriber) {
				counted := s.observed.count(func(c outbox.Call) bool {
					return c.Event.ID == culprit && !c.Free && strings.HasPrefix(c.Error, "timed out after 1s")
				})
				expect.Equal(t, "timed out", counted > 0, want)
				expect.List(t, "failures", s.failures(t, "true"), nil)
			}
		}
		sc.holds(timedOut(true), except(brokers, "a send has its own timeouts", timedOut(false)))
	},

	"the rate limit counts events": func(sc *scenario) {
		const perSecond = 10
		sc.options = []outbox.SubscribeOption{outbox.WithRate(perSecond, time.Second)}
		began := time.Now()
		sc.run()
		sc.holds(func(t *testing.T, s *subscriber) {
			s.wantArrived(t, allEvents)
			for earlier, c := range s.calls.all() {
				allowed := 1 + perSecond*c.at.Sub(began).Seconds() // A slow machine only raises it.
				expect.Equal(t, "within the limit", float64(earlier) <= allowed, true)
			}
		})
	},

	"calls overlap up to the concurrency": func(sc *scenario) {
		const concurrency = 3
		sc.options = []outbox.SubscribeOption{outbox.WithConcurrency(concurrency)}
		sc.stopWhileBlocked(func(s *subscriber) int {
			if slices.Contains(slices.Concat(batchHandlers, brokers), s.kind) {
				return 1
			}
			return concurrency
		})
		overlap := func(want int) check {
			return func(t *testing.T, s *subscriber) {
				expect.Equal(t, "calls at once", slices.Max(s.overlaps.all()), want)
			}
		}
		sc.holds(overlap(concurrency), except(slices.Concat(batchHandlers, brokers), "a batch counts as eight", overlap(1)))
	},

	// Failures. Only the event that fails pays for it, even at the last attempt.

	"an error uses an attempt":           diesAfter(3, 3, func() error { return errNo }),
	"an error uses the last attempt":     diesAfter(1, 1, func() error { return errNo }),
	"a panic is an error":                diesAfter(1, 1, func() error { panic(errNo) }),
	"Permanent makes a dead letter":      diesAfter(1, 3, func() error { return outbox.Permanent(errNo) }),
	"Undeliverable makes a dead letter":  diesAfter(1, 3, func() error { return outbox.Undeliverable(errNo) }),
	"PerhapsUnavailable counts if alone": diesAfter(1, 1, func() error { return dispatch.PerhapsUnavailable(errNo) }),
	"RetryAfter uses no attempt":         isFree(outbox.RetryAfter(time.Second, errNo)),
	"Unavailable uses no attempt":        isFree(outbox.Unavailable(errNo)),
	"Throttled uses no attempt":          isFree(outbox.Throttled(0, errNo)),
	"Overloaded uses no attempt":         isFree(dispatch.Overloaded(errNo)),
	"Blocked uses no attempt":            isFree(outbox.Blocked(outbox.RetryAfter(time.Second, errNo))),

	"an outage outweighs a joined rejection": isFree(errors.Join(outbox.Undeliverable(errNo), outbox.Unavailable(errNo))),

	"a delay without an error uses an attempt": func(sc *scenario) {
		sc.config.MaxAttempts = 2
		sc.failCulprit(always, func() error { return outbox.RetryAfter(time.Hour, nil) })
		sc.run()
		sc.holds(culpritDiesOf("nil error to RetryAfter"))
	},

	"a batch that stops at a failure loses nothing": func(sc *scenario) {
		sc.config.MaxAttempts = 1
		sc.middleware = []outbox.Middleware{func(next outbox.Handler) outbox.Handler {
			return wrapper{next, func(ctx context.Context, events []*outbox.Event, next dispatch.BatchFunc) error {
				if at := slices.IndexFunc(events, func(e *outbox.Event) bool { return e.ID == culprit }); at >= 0 {
					events = events[:at+1]
				}
				return next(ctx, events)
			}}
		}}
		sc.failCulprit(always, func() error { return errNo })
		sc.run()
		sc.holds(culpritDiesOf(errNo.Error()))
	},

	// Data

	"old data is lifted": func(sc *scenario) {
		sc.paid = outbox.Define[payment]("Paid", "order", outbox.Version(2), outbox.LiftFrom(1, func(p payment) payment { return payment{100 * p.Amount} }))
		sc.run()
		sc.holds(hasAmount(100*amount), withoutDefinition)
	},

	"the codec decodes the data": func(sc *scenario) {
		sc.paid = sc.paid.WithCodec(outbox.Codec[payment]{
			Marshal:   func(payment) ([]byte, error) { return nil, errors.ErrUnsupported },
			Unmarshal: func(text []byte) (payment, error) { return payment{-amountOf(text)}, nil },
		})
		sc.run()
		sc.holds(hasAmount(-amount), withoutDefinition)
	},

	// Observing

	"the Observer learns of each delivery and dead letter once": func(sc *scenario) {
		var dead list[outbox.DeadLetter]
		sc.config.Observer.DeadLettered = dead.add
		sc.failCulprit(always, func() error { return outbox.Undeliverable(errNo) })
		sc.drain(sc.t.Context())
		sc.holds(func(t *testing.T, s *subscriber) {
			ids := map[outbox.Result][]int64{}
			for _, c := range s.observed.all() {
				ids[c.Result] = append(ids[c.Result], c.Event.ID)
			}
			slices.Sort(ids[outbox.ResultDelivered])
			expect.List(t, "delivered", ids[outbox.ResultDelivered], allBut(culprit))
			expect.List(t, "permanent", ids[outbox.ResultPermanent], []int64{culprit})
			expect.Equal(t, "dead letters", dead.count(func(d outbox.DeadLetter) bool { return d.Subscriber == s.kind }), 1)
		})
	},

	"the metrics count events": func(sc *scenario) {
		m := metrics.New()
		sc.config.Observer = m.Observer()
		sc.drain(sc.t.Context())
		sc.holds(func(t *testing.T, s *subscriber) {
			expect.Equal(t, "outbox_deliveries_total", deliveriesOf(t, m, s.fullName()), len(allEvents))
		})
	},

	// Operating

	"a pause keeps the events": func(sc *scenario) {
		sc.stopWhileBlocked(func(*subscriber) int { return 1 }) // registers the subscribers
		for _, s := range sc.subscribers {
			_, err := actions.Pause(sc.t.Context(), sc.pool, s.fullName(), actions.Order{})
			expect.NoError(sc.t, err)
		}
		sc.drain(sc.t.Context())
		sc.holds(func(t *testing.T, s *subscriber) {
			s.wantArrived(t, nil)
			expect.NoError(t, actions.Resume(t.Context(), sc.pool, s.fullName(), actions.Order{}))
		})
		sc.drain(sc.t.Context())
		sc.holds(allArrive)
	},

	"a stop uses no attempt": func(sc *scenario) {
		sc.config.MaxAttempts = 1
		sc.stopWhileBlocked(func(*subscriber) int { return 1 })
		sc.run()
		sc.holds(allArrive)
	},

	"Drain leaves only the event that has failed": func(sc *scenario) {
		sc.config.Retry = outbox.Ladder(time.Hour)
		sc.failCulprit(always, func() error { return errNo })
		sc.drain(sc.t.Context())
		sc.holds(func(t *testing.T, s *subscriber) {
			s.wantArrived(t, allBut(culprit))
			expect.List(t, "retries", s.failures(t, "retry_count = 1 AND NOT dead"), []int64{culprit})
		})
	},

	"a Pooled worker delivers and retries": func(sc *scenario) {
		sc.config.Pooled = true
		sc.failCulprit(2, func() error { return errNo })
		sc.run()
		sc.holds(allArrive)
	},
}

var withoutDefinition = except(slices.Concat([]kind{typed}, batchHandlers, sinks), "it has no definition", hasAmount(amount))

// diesAfter is the promise that the culprit becomes a dead letter at the given attempt, and that no
// other event uses one.
func diesAfter(attempts, maxAttempts int, fail func() error) func(*scenario) {
	return func(sc *scenario) {
		sc.options = []outbox.SubscribeOption{outbox.WithMaxAttempts(maxAttempts)}
		sc.failCulprit(always, fail)
		sc.run()
		sc.holds(func(t *testing.T, s *subscriber) {
			s.wantArrived(t, allBut(culprit))
			expect.List(t, "dead letters", s.failures(t, "dead AND last_error LIKE '%says no'"), []int64{culprit})
			last := map[bool]int{}
			for _, c := range s.calls.all() {
				last[c.ID == culprit] = max(last[c.ID == culprit], c.Attempt)
			}
			expect.Equal(t, "attempts of the culprit", last[true], attempts)
			expect.Equal(t, "attempts of the others", last[false], 1)
		})
	}
}

// isFree is the promise that err uses no attempt, neither in a batch nor in the retry.
func isFree(err error) func(*scenario) {
	return func(sc *scenario) {
		sc.config.MaxAttempts = 1
		sc.failCulprit(2, func() error { return err })
		sc.run()
		sc.holds(allArrive)
	}
}

// culpritDiesOf checks that only the culprit has failed, with text in its error.
func culpritDiesOf(text string) check {
	return func(t *testing.T, s *subscriber) {
		s.wantArrived(t, allBut(culprit))
		expect.List(t, "dead letters", s.failures(t, "dead AND last_error LIKE '%"+text+"%'"), []int64{culprit})
	}
}

func allArrive(t *testing.T, s *subscriber) {
	s.wantArrived(t, allEvents)
	expect.List(t, "failures", s.failures(t, "true"), nil)
}

func hasAmount(want int) check {
	return eachArrival(func(t *testing.T, a arrival) { expect.Equal(t, "amount", a.Amount, want) })
}

func eachArrival(holds func(*testing.T, arrival)) check {
	return func(t *testing.T, s *subscriber) {
		for _, a := range s.wantArrived(t, allEvents) {
			holds(t, a)
		}
	}
}

func eachCall(holds func(*testing.T, call)) check {
	return func(t *testing.T, s *subscriber) {
		s.wantArrived(t, allEvents)
		for _, c := range s.calls.all() {
			holds(t, c)
		}
	}
}

func deliveriesOf(t *testing.T, m *metrics.Metrics, subscriber string) (n int) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(m)
	families, err := registry.Gather()
	expect.NoError(t, err)
	for _, family := range families {
		for _, sample := range family.GetMetric() {
			for _, label := range sample.GetLabel() {
				if family.GetName() == "outbox_deliveries_total" && label.GetValue() == subscriber {
					n += int(sample.GetCounter().GetValue())
				}
			}
		}
	}
	return n
}
