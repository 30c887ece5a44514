package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hibiken/asynq"

	"github.com/outbox/outbox/asynqarchive"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// The versions of the team's migrations.
const (
	beforeOutbox = "2"
	withOutbox   = "3"
)

// move holds the state of a team that follows docs/adopting.md, step by step.
type move struct {
	*team
	customers *customers
	webhook   *receiver // gets the pilot's events

	poller *process
	pilot  *process
	worker *process

	retrying    transfer   // the poller's next attempt is hours away
	deadLetters []transfer // no receipt may be sent for these
	discarded   transfer   // a former dead letter
	refunds     []transfer
}

// TestAdopting follows docs/adopting.md to its end and all the way back, while customers pay. It
// takes the commands and the SQL from that page. With -v it prints what the operator sees.
func TestAdopting(t *testing.T) {
	tier.In(t, tier.Slow)
	m := &move{team: newTeam(t), webhook: newReceiver(t)}
	steps := []struct {
		name string
		run  func()
	}{
		{"run the service with its own poller", m.runOwnPoller},
		{"migrate", m.adoptTable},
		{"run a pilot", m.runPilot},
		{"abort a cutover", m.abortCutover},
		{"cut over", m.cutOver},
		{"decide on old dead letters", m.decideOnDeadLetters},
		{"archive with asynqarchive", m.archive},
		{"roll back a canary", m.rollBackCanary},
		{"deploy a new type", m.deployNewType},
		{"roll back the release", m.rollBackRelease},
		{"go back to the poller", m.returnToPoller},
		{"remove Outbox", m.removeOutbox},
		{"check that nothing is lost", m.checkDeliveries},
	}
	for _, step := range steps {
		began := time.Now()
		t.Logf("== %s", step.name)
		step.run()
		if t.Failed() {
			return
		}
		t.Logf("== done after %s", time.Since(began).Round(time.Millisecond))
	}
}

func (m *move) runOwnPoller() {
	m.migrate(beforeOutbox)
	m.seedPublished(*rows)
	m.retrying = m.seedFailed(newPayment(), 3, 4*time.Hour)
	m.deadLetters = []transfer{
		m.seedFailed(newPayment(), 10, -time.Minute),
		m.seedFailed(newPayment(), 12, time.Hour),
	}

	m.poller = m.start("poller")
	m.customers = startCustomers(m.t, m.deploy("api"))
	m.awaitNewPayment()
	m.awaitOutput("outbox status", "adopt")
}

func (m *move) adoptTable() {
	m.migrate(withOutbox)
	m.awaitNewPayment()
	m.awaitOutput("outbox status", "own-poller")
	m.awaitOutput("outbox dead list", "PaymentSucceeded")
	m.deadLetters = append(m.deadLetters, m.letPollerGiveUp())
}

func (m *move) runPilot() {
	// The poller pauses, so the pilot is sure to see a payment first.
	m.poller.stop()
	cmd := m.outboxCommand(`outbox run --group pilot --since 1h --listen-url "$DIRECT_URL" --sink "$WEBHOOK_URL"`)
	cmd.Env = append(cmd.Env, "WEBHOOK_URL="+m.webhook.url)
	m.pilot = startProcess(m.t, cmd, "")
	first := m.customers.pay(newPayment())
	m.webhook.await(first, m.retrying)
	m.poller = m.start("poller")
	m.mail.await(first)

	m.webhook.await(m.customers.paid()...)
	m.awaitOutput("outbox group list", "pilot")
	for _, deadLetter := range m.deadLetters {
		if m.webhook.deliveries(deadLetter) > 0 {
			m.t.Errorf("the pilot got the dead letter %s", deadLetter.ID)
		}
	}

	// The team's own DELETE still works while the pilot runs.
	m.enqueue(asynq.NewTask(ownArchiveTask, nil))
	m.awaitCount(0, "events.outbox WHERE published_at < now() - interval '30 days 1 hour'")
	m.deadLetters = append(m.deadLetters, m.letPollerGiveUp())
}

// abortCutover rolls the cutover back, which is possible until the poller is retired.
func (m *move) abortCutover() {
	m.poller.stop()
	m.worker = m.deploy("worker")
	// The worker fails one payment. That must not hide the payment from the poller.
	failed := m.failReceipt()

	m.worker.stop()
	m.operate("outbox group forget billing --yes")
	m.mail.stopRefusing()
	m.poller = m.start("poller")
	m.mail.await(failed)
}

func (m *move) cutOver() {
	m.deadLetters = append(m.deadLetters, m.letPollerGiveUp())
	retrying := m.seedFailed(newPayment(), 3, 4*time.Hour)

	m.poller.stop()
	meanwhile := m.customers.pay(newPayment())
	m.worker = m.deploy("worker")
	m.mail.await(meanwhile, retrying, m.retrying)
	m.awaitLedger(meanwhile, retrying, m.retrying)
	m.awaitOutput("outbox status", "billing/receipts", "own-poller")

	m.operate("outbox subscriber forget own-poller --yes")
	m.awaitCount(1, eventOf+" AND published_at IS NOT NULL", meanwhile.ID)
	m.awaitCount(len(m.deadLetters), "events.outbox WHERE published_at IS NULL AND next_retry_at = 'infinity'")
	m.awaitOutput("outbox status", "billing/receipts")
	m.awaitOutput("outbox dead list", "PaymentSucceeded")
}

// decideOnDeadLetters retries one dead letter and discards another. The rest must stay dead.
func (m *move) decideOnDeadLetters() {
	m.checkDeadLetters()
	retried := m.deadLetters[0]
	m.discarded = m.deadLetters[1]
	m.deadLetters = m.deadLetters[2:]

	m.operate(`outbox dead retry "$ID" --yes`, fmt.Sprintf("ID=%d", m.eventID(retried)))
	m.mail.await(retried)
	m.awaitLedger(retried)

	m.operate(`outbox dead discard "$ID" --yes`, fmt.Sprintf("ID=%d", m.eventID(m.discarded)))
	m.awaitCount(1, eventOf+" AND published_at IS NOT NULL", m.discarded.ID)
}

func (m *move) archive() {
	// Ten days pass for the events from before the move.
	m.db.Exec(m.t, `UPDATE events.outbox SET published_at = published_at - interval '10 days'
		WHERE published_at < now() - interval '20 days'`)
	m.enqueue(asynqarchive.NewTask())
	m.awaitCount(0, "events.outbox WHERE published_at < now() - interval '30 days 1 hour'")
}

func (m *move) rollBackCanary() {
	canary := m.deploy("worker-refunds")
	m.publishRefundPastLedger()
	canary.stop()
	m.awaitOutput("outbox status", "forget-standby")
	m.operate("outbox group forget-standby billing --yes")

	// The second canary's refund is not discarded. It waits for the next deploy.
	canary = m.deploy("worker-refunds")
	m.publishRefundPastLedger()
	canary.stop()
}

func (m *move) deployNewType() {
	next := m.deploy("worker-refunds")
	m.publishRefundPastLedger()
	m.worker.stop()
	m.worker = next
	m.awaitLedger(m.refunds[1:]...) // the operator has given up the first
}

func (m *move) rollBackRelease() {
	m.replaceWorker("worker")
	m.awaitNewPayment()
	m.publishRefundPastLedger()
	m.awaitOutput("outbox status", "forget-standby")

	m.replaceWorker("worker-refunds")
	m.awaitLedger(m.refunds[1:]...)
	m.operate("outbox subscriber replay billing/ledger --since 1h --yes")
	m.awaitLedger(m.refunds...)

	// The old dead letters are younger than an hour, but the replay must leave them out.
	m.awaitCount(0, "events.outbox_owed WHERE subscriber <> 'own-poller'")
	for _, deadLetter := range m.deadLetters {
		if m.count("billing.ledger WHERE transfer_id = $1", deadLetter.ID) > 0 {
			m.t.Errorf("the ledger got the dead letter %s", deadLetter.ID)
		}
	}
}

// returnToPoller rolls back after the cutover. The worker leaves a retry, an event behind it, and a
// dead letter.
func (m *move) returnToPoller() {
	failed := m.failReceipt()
	held := m.customers.pay(paymentOf(failed.SubscriptionID))
	dead := newPayment()
	m.mail.refuse(dead)
	m.customers.post("/payments", dead)
	m.awaitFailure(dead)
	m.giveUp(dead)
	m.deadLetters = append(m.deadLetters, dead)
	m.awaitCount(1, eventOf+" AND published_at IS NULL AND retry_count BETWEEN 1 AND 9", failed.ID)
	m.awaitCount(1, eventOf+" AND published_at IS NULL AND retry_count = 10", dead.ID)

	m.worker.stop()
	m.mail.stopRefusing()
	for _, script := range wayBackSQL(m.t) {
		m.runPooled(script)
	}
	m.operate("outbox group forget billing --yes")
	m.poller = m.start("poller")

	m.mail.await(failed, held)
	m.awaitNewPayment()
	m.awaitOutput("outbox status", "own-poller")
	m.awaitOutput("outbox dead list", "PaymentSucceeded")
}

func (m *move) removeOutbox() {
	m.customers.pay(newPayment())
	m.webhook.await(m.customers.paid()...)
	m.pilot.stop()
	m.operate("outbox group forget pilot --yes")
	m.migrate(beforeOutbox)
	m.awaitNewPayment()
}

func (m *move) checkDeliveries() {
	m.customers.stop()
	payments := m.customers.paid()
	m.mail.await(payments...)
	m.awaitLedger(payments...)
	m.awaitCount(len(m.deadLetters), "events.outbox WHERE published_at IS NULL")
	// The team's audit is a subscriber, so it lacks the discarded event, and no other.
	const unaudited = "published_at IS NOT NULL AND NOT EXISTS (SELECT FROM audit.events a WHERE a.outbox_id = e.id)"
	m.awaitCount(1, "events.outbox e WHERE "+unaudited)
	m.awaitCount(1, eventOf+" AND "+unaudited, m.discarded.ID)
	m.checkDeadLetters()

	repeats := 0
	for _, payment := range payments {
		repeats += m.mail.deliveries(payment) - 1
	}
	m.t.Logf("%d payments, %d repeated receipts, %d refunds, %d dead letters",
		len(payments), repeats, len(m.refunds), len(m.deadLetters))
}

func (m *move) checkDeadLetters() {
	m.t.Helper()
	for _, deadLetter := range m.deadLetters {
		if m.mail.deliveries(deadLetter) > 0 {
			m.t.Errorf("the dead letter %s was delivered", deadLetter.ID)
		}
		m.awaitCount(1, eventOf+" AND published_at IS NULL AND retry_count >= 10", deadLetter.ID)
	}
}

// giveUp turns a failed receipt into a dead letter, as ten attempts over three days would.
func (m *move) giveUp(payment transfer) {
	m.t.Helper()
	m.db.Exec(m.t, `UPDATE events.outbox_owed SET retry_count = 10, next_retry_at = 'infinity'
		WHERE outbox_id = $1`, m.eventID(payment))
}

// awaitNewPayment makes a payment and waits for it, which proves that events are being delivered.
func (m *move) awaitNewPayment() {
	m.t.Helper()
	payment := m.customers.pay(newPayment())
	m.mail.await(payment)
	m.awaitLedger(payment)
}

func (m *move) awaitLedger(transfers ...transfer) {
	m.t.Helper()
	var ids []uuid.UUID
	for _, t := range transfers {
		ids = append(ids, t.ID)
	}
	m.awaitCount(len(ids), "billing.ledger WHERE transfer_id = ANY ($1)", ids)
}

// failReceipt makes a payment whose receipt the mail service refuses, and waits for the failure.
func (m *move) failReceipt() transfer {
	m.t.Helper()
	payment := newPayment()
	m.mail.refuse(payment)
	m.customers.pay(payment)
	m.awaitFailure(payment)
	return payment
}

func (m *move) awaitFailure(payment transfer) {
	m.t.Helper()
	const failed = " AND EXISTS (SELECT FROM events.outbox_owed w WHERE w.outbox_id = e.id AND w.retry_count > 0)"
	m.awaitCount(1, eventOf+failed, payment.ID)
}

// publishRefundPastLedger publishes a refund while a release without that type delivers, and waits
// until that release's ledger has booked a later event.
func (m *move) publishRefundPastLedger() {
	m.t.Helper()
	m.refunds = append(m.refunds, m.customers.refund())
	m.awaitNewPayment()
}

// replaceWorker is a rolling deploy: the old replica stops when the new one is ready.
func (m *move) replaceWorker(release string) {
	m.t.Helper()
	next := m.deploy(release)
	m.worker.stop()
	m.worker = next
}
