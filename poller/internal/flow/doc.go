// Package flow is a subscriber's flow control. It combines a circuit breaker (breaker.go) with an
// adaptive rate limit (pace.go, throttle.go) to decide when a handler may be called. It also
// decides whether a failure uses up one of the event's attempts. It has no clock and does no I/O.
//
// The package uses these terms:
//
//   - The receiver is the system that the handler calls, such as a webhook or a broker.
//   - A refusal is a response that declines a call for now: HTTP 429 or 503.
//   - The pace is the current value of the adaptive rate limit, in calls per second.
//   - A pause is a period without calls that the receiver has requested, as with Retry-After.
//   - A shared limit applies to all events. A per-tenant limit applies only to some aggregates.
//   - A suspect is an event that keeps failing while others succeed (history.go).
//   - A probe is a call whose event is chosen to test the receiver.
//   - An attempt counts if it raises the event's retry_count. Otherwise the retry is free.
//
// # Attempts
//
// Five rules decide whether an attempt counts, and rules_test.go checks them. The names in
// parentheses are the eight kinds of failure in docs/failures.md.
//
//  1. The event caused the failure (bad event, permanent). The attempt counts, and only the event's
//     aggregate waits.
//  2. The receiver asked to retry the event later (postponed, blocked). The retry is free, and only
//     the aggregate waits.
//  3. The receiver refused the call (throttled, overloaded). The retry is free. All events slow
//     down if most calls are refused, or a 429 requests a pause. If the event is a suspect, only
//     its aggregate waits.
//  4. The receiver caused the failure (unavailable). The retry is free. After a streak of them, all
//     events wait.
//  5. Either may have caused the failure (ambiguous). The attempt counts if the event has failed
//     before and the receiver is not down.
//
// The receiver is down once events of three aggregates have had ambiguous failures in a row. It
// stays down until a call shows that it is responding: a success, but also a plain error or a
// status such as 400, 429 or 500. The failures of a suspect are no sign of an outage, nor are those
// of an event type that always fails. This history is kept in memory. After a restart or an outage,
// an event can therefore fail once more without using an attempt.
//
// Attempts that were used before an outage was detected are not refunded. Their events are sent as
// soon as the receiver is back, without waiting for the retry delay.
//
// # The circuit breaker
//
// The breaker opens after three unavailable failures in a row, ten overloaded ones, or ten
// ambiguous ones that affect at least three aggregates. Any call that shows that the receiver is
// responding closes it. The worker logs receiver_away once the failures have lasted for 250 ms.
//
// The first dozen probes follow in quick succession, in case the streak was chance. After that,
// there is one probe a second, or one every five seconds if the receiver hangs. One bad event
// cannot keep the breaker open, because the probes use different events.
//
// When waiting events fill the worker's memory, the worker stores the oldest as retries with the
// error "not tried: the receiver is away", so that it can read newer events that might succeed.
// This uses no attempt. It does not happen after unavailable failures, or for batch handlers.
//
// # Throttling
//
// A 503 among successes delays only its own aggregate, even if it has Retry-After. So one bad
// backend behind a load balancer does not slow the others. Without Retry-After, the event is
// repeated at once, and then with a delay that doubles from 25 ms to 8 seconds. Jitter shortens
// each delay by up to half.
//
// There is a rate limit for each status, 429 and 503, and the lower one applies. A limit begins
// after a 429 with a pause, or when more than two thirds of the calls are refused. The second case
// takes at least 24 refusals, and about 100 with a backlog. The limit starts at ten calls a second,
// rises with each accepted call, and falls with each refusal.
//
// The worker tries full speed again after at most eight seconds without a refusal. If neither of
// those two conditions recurs within five seconds, the limit ends with the next accepted call. A
// receiver that accepts nothing for 10 seconds is reported as unavailable.
//
// # Limits per tenant
//
// If the receiver accepts a tenant's events at a reduced rate, that tenant's backlog is delivered
// at that rate. New events of other aggregates overtake the backlog at full speed for as long as
// they succeed (bypass.go). They still wait whenever the receiver asks for a pause. The package
// sees only aggregates, not tenants, so the detection has limits:
//
//   - Until another tenant's event succeeds, one tenant's backlog looks like a receiver that
//     rejects everything. Finding such an event can take a while, because there is only one probe a
//     second, or one after each pause.
//   - A throttled tenant with many aggregates can slow the other tenants to its own rate. This
//     happens if its events are interleaved with theirs, or if its backlog does not fit in the
//     worker's memory.
//   - A receiver may have an overall limit and also reject every call for one tenant. If that
//     tenant has a sizeable share of the aggregates, such as a tenth, the subscriber slows down far
//     more than necessary.
//   - If a tenant with more than two thirds of the calls gets 503, the others slow down too, at
//     least until a refused event is retried. Retry-After postpones that. Such 503s count towards
//     the limit because a receiver that sheds load sends the same ones (retryafter_test.go).
//
// # Properties
//
// properties_test.go checks five properties for a family of receivers: an outage uses no attempt;
// a requested pause is kept; refusals that do not depend on the rate cost no more than other
// failures; the subscriber is at full speed within 10 seconds of a recovery; and the refusals per
// delivered event are bounded, also if they cost the receiver work.
//
// The examples of single rules make their calls one by one, with the fixture in driver_test.go.
//
// Invariants:
//
//  1. No call starts during a pause, or in excess of the configured rate.
//  2. After a counted attempt, no further attempt of that event counts until the full retry delay
//     has elapsed.
//  3. If no call is running, either a call may start now or there is a known time at which one may.
package flow
