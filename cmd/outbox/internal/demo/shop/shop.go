package shop

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox"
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
	out  io.Writer
	pool *pgxpool.Pool

	// arrivals carries reports from the handler to the goroutine that runs open. Only that goroutine
	// uses the fields below.
	arrivals chan arrival
	// pending holds the committed events that have not been handled yet.
	pending map[change]*delivery
	// latencies holds the latencies of all handled events.
	latencies []time.Duration
	// hasConsole is true if the user can replay events and pause subscribers in a console.
	hasConsole bool
}

// delivery tracks one event from its commit to the handler.
type delivery struct {
	committed time.Time
	note      string // a remark for the event's last line of output
}

// arrival reports that an event reached the handler.
type arrival struct {
	change
	at  time.Time
	err error // the failure, if any, which the worker retries
}

func newShop(out io.Writer, pool *pgxpool.Pool) *shop {
	return &shop{out: out, pool: pool, arrivals: make(chan arrival), pending: make(map[change]*delivery)}
}

// open publishes an event at each interval until the closing channel is closed, and then waits for
// the pending events.
func (s *shop) open(ctx context.Context, interval time.Duration, closing <-chan struct{}) error {
	if _, err := io.WriteString(s.out, intro); err != nil {
		return err
	}
	ticker := time.NewTicker(interval)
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
	_, err := io.WriteString(s.out, summary(s.latencies))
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
		return s.print(line(c, "", "rolled back: this event never comes"))
	}
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	d := &delivery{committed: time.Now()}
	for earlier, other := range s.pending {
		if earlier.invoice == c.invoice && other.note != "" {
			d.note = "had to wait"
		}
	}
	s.pending[c] = d
	return nil
}

// handle reports each event, and fails one delivery to demonstrate a retry.
func (s *shop) handle(ctx context.Context, e *outbox.Event, i invoice) error {
	a := arrival{change: change{i, e.Type}, at: time.Now()}
	if i.Number == 3 && e.Type == "InvoiceSent" && e.Attempt == 1 {
		a.err = errors.New("the mail server does not answer")
	}
	select {
	case s.arrivals <- a:
		return a.err // an error is retried
	case <-ctx.Done():
		return ctx.Err()
	}
}

// show records an arrival, and prints its line.
func (s *shop) show(a arrival) error {
	d := s.pending[a.change]
	if d == nil && s.hasConsole {
		return s.print(line(a.change, "", "sent again from the console"))
	}
	if d == nil {
		return fmt.Errorf("%s of invoice %d was rolled back, or has come before", a.eventType, a.invoice.Number)
	}

	// The event can arrive before the publisher sees the acknowledgement of its commit.
	latency := max(0, a.at.Sub(d.committed))
	if a.err != nil {
		d.note = "came again"
		return s.print(line(a.change, milliseconds(latency), "failed: later events of this invoice wait"))
	}
	delete(s.pending, a.change)
	s.latencies = append(s.latencies, latency)
	return s.print(line(a.change, milliseconds(latency), d.note))
}

func (s *shop) print(text string) error {
	_, err := fmt.Fprintln(s.out, text)
	return err
}
