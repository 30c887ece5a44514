//go:build unix

package main

// The expected output of the runbook's commands, in the form that documented.Shows compares.
const (
	sampleHealthyStatus = `Healthy
Every event is delivered as it is committed.

PENDING  HELD  RETRYING  NEXT  DEAD  OLDEST  PUBLISHED/MIN
0        0     0         -     0     -       48

GROUP    STATE  WORKERS  LAG  OLDEST  DEAD  HOLDS BACK
billing  ok           1    0       -     0  -

SUBSCRIBER         STATE  LAG  CALLS/MIN  FAILED/MIN  P95
billing/analytics  ok       0         48           0  5ms
billing/receipts   ok       0         48           0  0ms
…
`

	sampleBlockedStatus = `Delivering, with 1 problem
Nothing is lost. If nobody acts, the first event becomes a dead letter on Wednesday at 19:43 UTC.

One “order” aggregate is blocked for billing/analytics
  InvoicePaid 4711 has failed once. The next attempt is in 61 s.
  500 no such invoice
  Blocks 1 later event of this aggregate.
    outbox events show 4711

PENDING  HELD  RETRYING  NEXT    DEAD  OLDEST  PUBLISHED/MIN
0        1     1         in 61s  0     3s      1

GROUP    STATE         WORKERS  LAG  OLDEST  DEAD  HOLDS BACK
billing  has problems        1    2      3s     0  published_at, archive

SUBSCRIBER         STATE              LAG  CALLS/MIN  FAILED/MIN    P95
billing/analytics  fails 1 event        2          1           1  3.6ms
billing/receipts   ok                   0          2           0    0ms
…
`

	sampleDeadList = `ID    STATE  TYPE         SUBSCRIBER         WHEN                  NEXT  ATTEMPTS  AGGREGATE  ERROR
4711  dead   InvoicePaid  billing/analytics  2026-12-27T19:29:04Z  -            1  order/42   422 no such invoice
`

	sampleDeadLetter = `event         4711, InvoicePaid
subscriber    billing/analytics: dead, 1 attempt failed
error         422 no such invoice
try it again  outbox events retry 4711 --subscriber billing/analytics
or delete it  outbox events discard 4711 --subscriber billing/analytics
subscriber    billing/receipts: delivered
aggregate     order/42
…
`

	sampleRetryingEvent = `event          4711, InvoicePaid
subscriber     billing/mail: retrying, 1 attempt failed, the next is in 61s, 9 attempts left
error          500 no such invoice
…
subscriber     billing/receipts: delivered
…
`

	sampleErasure = `TABLE                    ROWS  PROBLEM
events.outbox               2  -
events.outbox_scheduled     0  -
…
`
)
