package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
)

const (
	// defaultEventInterval leaves just enough time between two events to read a line.
	defaultEventInterval = 400 * time.Millisecond
	// outage is how long the broker stays down after the first failed delivery.
	outage = time.Second
)

// invoice is the data of every event.
type invoice struct {
	Number int `json:"number"`
}

// id returns the invoice's aggregate id. Events with the same aggregate id are handled in order.
func (i invoice) id() uuid.UUID { return uuid.NewSHA1(uuid.Nil, fmt.Append(nil, i.Number)) }

// change identifies an event. Each event type occurs at most once per invoice.
type change struct {
	invoice   invoice
	eventType string
}

// shop publishes the demo's events, and prints a line for each delivery.
type shop struct {
	*story
	out    io.Writer
	pool   *pgxpool.Pool
	broker Broker // nil if the events go straight to a handler

	// arrivals carries reports from the handler and the consumer to the goroutine that runs open.
	// Only that goroutine uses the fields below.
	arrivals chan arrival
	// pending holds the committed events that have not reached every step yet.
	pending map[change]*delivery
	// latencies holds the latencies of all delivered events, indexed by step.
	latencies [][]time.Duration
	// brokerRestart fires when it is time to restart the broker.
	brokerRestart <-chan time.Time
	// hasConsole is true if the user can replay events and pause subscribers in a console.
	hasConsole bool
}

// delivery tracks one event from its commit through the steps of the story.
type delivery struct {
	committed time.Time
	latencies []time.Duration // the time from the commit to each step
	reached   int             // the number of steps reached
	note      string          // a remark for the event's last line of output
}

// arrival reports that an event reached a step of the story, or failed to reach it.
type arrival struct {
	change
	at   time.Time
	step int
	err  error // the failure, if any, which the worker retries
}

func newShop(out io.Writer, pool *pgxpool.Pool, broker Broker) *shop {
	s := &shop{
		story: &toHandler, out: out, pool: pool, broker: broker,
		arrivals: make(chan arrival), pending: make(map[change]*delivery),
	}
	if broker != nil {
		s.story = &toBroker
	}
	s.latencies = make([][]time.Duration, len(s.steps))
	return s
}

// open publishes events until the closing channel is closed, and then waits for the pending events.
func (s *shop) open(ctx context.Context, closing <-chan struct{}) error {
	if s.broker != nil {
		if err := s.broker.Consume(ctx, func(eventType string, data []byte) { s.consume(ctx, eventType, data) }); err != nil {
			return err
		}
	}
	if _, err := io.WriteString(s.out, s.intro); err != nil {
		return err
	}
	ticker := time.NewTicker(eventInterval(ctx))
	defer ticker.Stop()
	ticks := ticker.C
	for n := 0; ticks != nil || len(s.pending) > 0; {
		var err error
		select {
		case <-ticks:
			err = s.playScript(ctx, n)
			n++
		case a := <-s.arrivals:
			err = s.show(a)
		case <-s.brokerRestart:
			err = s.broker.Start(ctx)
			if err == nil {
				err = s.print(brokerBack)
			}
		case <-closing:
			ticks = nil
			closing = nil
			if s.hasConsole {
				clear(s.pending) // They would never arrive if the user has paused the subscriber.
			}
		case <-ctx.Done():
			err = fmt.Errorf("%d events have not arrived: %w", len(s.pending), ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	_, err := io.WriteString(s.out, s.summary(s.latencies))
	return err
}

// playScript publishes event n of the demo. Events alternate between two invoices, to show that one
// invoice continues while the other waits for a retry.
func (s *shop) playScript(ctx context.Context, n int) error {
	i := invoice{Number: n/6*2 + n%2 + 1}
	if n == 3 {
		if err := s.publish(ctx, change{i, "InvoiceCancelled"}); err != nil {
			return err
		}
	}
	if n == 6 && s.broker != nil {
		s.broker.Stop()
		if err := s.print(brokerStops); err != nil {
			return err
		}
	}
	return s.publish(ctx, change{i, []string{"InvoiceWritten", "InvoiceSent", "InvoicePaid"}[n%6/2]})
}

// publish changes an invoice and publishes an event, in one transaction.
func (s *shop) publish(ctx context.Context, c change) error {
	tx, err := s.pool.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx) // does nothing after a commit
	const sql = `INSERT INTO invoices (id, status) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET status = excluded.status`
	if _, err := tx.Exec(ctx, sql, c.invoice.id(), c.eventType); err != nil {
		return err
	}
	_, err = outbox.Publish(ctx, tx, outbox.Message{
		AggregateType: "invoice", AggregateID: c.invoice.id(), EventType: c.eventType, Data: c.invoice,
	})
	if err != nil {
		return err
	}
	if c.eventType == "InvoiceCancelled" {
		return s.print(s.line(c, nil, "rolled back: this event never comes"))
	}
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	d := &delivery{committed: time.Now(), latencies: make([]time.Duration, len(s.steps))}
	for earlier, other := range s.pending {
		if earlier.invoice == c.invoice && other.note != "" {
			d.note = "had to wait"
		}
	}
	s.pending[c] = d
	return nil
}

// handle forwards every event to the broker. Without a broker, it fails one delivery to demonstrate
// a retry.
func (s *shop) handle(ctx context.Context, e *outbox.Event, i invoice) error {
	a := arrival{change: change{i, e.Type}}
	if s.broker != nil {
		a.err = s.broker.Handle(ctx, e)
	} else if i.Number == 3 && e.Type == "InvoiceSent" && e.Attempt == 1 {
		a.err = errors.New("the mail server does not answer")
	}
	a.at = time.Now()
	select {
	case s.arrivals <- a:
		return a.err // an error is retried
	case <-ctx.Done():
		return ctx.Err()
	}
}

// consume reports an event that the broker's consumer received.
func (s *shop) consume(ctx context.Context, eventType string, data []byte) {
	a := arrival{change: change{eventType: eventType}, at: time.Now(), step: 1}
	_ = json.Unmarshal(data, &a.invoice) // Invalid data reaches show as an unknown event.
	select {
	case s.arrivals <- a:
	case <-ctx.Done():
	}
}

// show records an arrival. It prints a line if the event failed or has now reached every step.
func (s *shop) show(a arrival) error {
	d := s.pending[a.change]
	if d == nil && s.hasConsole {
		return s.print(s.line(a.change, nil, "sent again from the console"))
	}
	if d == nil {
		return fmt.Errorf("%s of invoice %d was rolled back, or has come before", a.eventType, a.invoice.Number)
	}

	// The event can arrive before the publisher sees the acknowledgement of its commit.
	latency := max(0, a.at.Sub(d.committed))
	if a.err != nil {
		d.note = s.again
		if s.broker == nil {
			return s.print(s.line(a.change, []time.Duration{latency}, s.failed))
		}
		if s.brokerRestart == nil {
			s.brokerRestart = time.After(outage)
		}
		return s.print(s.line(a.change, nil, s.failed))
	}
	d.latencies[a.step] = latency
	d.reached++
	if d.reached < len(s.steps) {
		return nil
	}
	delete(s.pending, a.change)
	for i := range s.steps {
		s.latencies[i] = append(s.latencies[i], d.latencies[i])
	}
	return s.print(s.line(a.change, d.latencies, d.note))
}

func (s *shop) print(line string) error {
	_, err := fmt.Fprintln(s.out, line)
	return err
}
