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
	// eventGap is the time between two events: lively, but long enough to read a line.
	eventGap = 400 * time.Millisecond
	// outage is how long the broker stays down after an event did not reach it.
	outage = time.Second
)

// invoice is the data of every event.
type invoice struct {
	Number int `json:"number"`
}

// id names the invoice as an aggregate: its events are handled in order.
func (i invoice) id() uuid.UUID { return uuid.NewSHA1(uuid.Nil, fmt.Append(nil, i.Number)) }

// change is what happened to an invoice. It happens once, so that it identifies the event.
type change struct {
	invoice   invoice
	eventType string
}

// shop publishes events, and prints them when they have arrived.
type shop struct {
	*story
	out       io.Writer
	pool      *pgxpool.Pool
	broker    Broker               // nil: the events go to a handler
	arrivals  chan arrival         // to open, which alone uses the other fields
	underway  map[change]*delivery // what is committed and has not arrived
	latencies [][]time.Duration    // of what has arrived, for each step
	repair    <-chan time.Time     // when to start the broker again
	// hasConsole says that a visitor can send events again, and keep them from arriving.
	hasConsole bool
}

// delivery is the way of one event.
type delivery struct {
	committed time.Time
	latencies []time.Duration // at each step
	reached   int             // steps
	note      string          // on its last line
}

// arrival is an event that has reached a step of the story.
type arrival struct {
	change
	at   time.Time
	step int
	err  error // it has not: the worker tries again
}

func newShop(out io.Writer, pool *pgxpool.Pool, broker Broker) *shop {
	s := &shop{
		story: &toHandler, out: out, pool: pool, broker: broker,
		arrivals: make(chan arrival), underway: make(map[change]*delivery),
	}
	if broker != nil {
		s.story = &toBroker
	}
	s.latencies = make([][]time.Duration, len(s.steps))
	return s
}

// open publishes events until closing, and then waits for those that have not arrived yet.
func (s *shop) open(ctx context.Context, closing <-chan struct{}) error {
	if s.broker != nil {
		if err := s.broker.Consume(ctx, func(eventType string, data []byte) { s.consume(ctx, eventType, data) }); err != nil {
			return err
		}
	}
	if _, err := io.WriteString(s.out, s.intro); err != nil {
		return err
	}
	ticker := time.NewTicker(pauseOf(ctx))
	defer ticker.Stop()
	ticks := ticker.C
	for n := 0; ticks != nil || len(s.underway) > 0; {
		var err error
		select {
		case <-ticks:
			err = s.work(ctx, n)
			n++
		case a := <-s.arrivals:
			err = s.show(a)
		case <-s.repair:
			err = s.broker.Start(ctx)
			if err == nil {
				err = s.print(brokerBack)
			}
		case <-closing:
			ticks = nil
			closing = nil
			if s.hasConsole {
				clear(s.underway) // They never arrive if the visitor has paused the subscriber.
			}
		case <-ctx.Done():
			err = fmt.Errorf("%d events have not arrived: %w", len(s.underway), ctx.Err())
		}
		if err != nil {
			return err
		}
	}
	_, err := io.WriteString(s.out, s.sum(s.latencies))
	return err
}

// work publishes event n. Of two invoices, one goes on while the other waits for a retry.
func (s *shop) work(ctx context.Context, n int) error {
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
	for earlier, other := range s.underway {
		if earlier.invoice == c.invoice && other.note != "" {
			d.note = "had to wait"
		}
	}
	s.underway[c] = d
	return nil
}

// handle is the handler of all events. It passes them on to the broker. Without one it fails once.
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

// consume takes an event from the broker's consumer.
func (s *shop) consume(ctx context.Context, eventType string, data []byte) {
	a := arrival{change: change{eventType: eventType}, at: time.Now(), step: 1}
	_ = json.Unmarshal(data, &a.invoice) // show refuses an event that it does not know
	select {
	case s.arrivals <- a:
	case <-ctx.Done():
	}
}

// show prints an event that has arrived, or failed to.
func (s *shop) show(a arrival) error {
	d := s.underway[a.change]
	if d == nil && s.hasConsole {
		return s.print(s.line(a.change, nil, "sent again from the console"))
	}
	if d == nil {
		return fmt.Errorf("%s of invoice %d was rolled back, or has come before", a.eventType, a.invoice.Number)
	}
	latency := max(0, a.at.Sub(d.committed)) // the event can be faster than the answer to the publisher
	if a.err != nil {
		d.note = s.again
		if s.broker == nil {
			return s.print(s.line(a.change, []time.Duration{latency}, s.failed))
		}
		if s.repair == nil {
			s.repair = time.After(outage)
		}
		return s.print(s.line(a.change, nil, s.failed))
	}
	d.latencies[a.step] = latency
	d.reached++
	if d.reached < len(s.steps) {
		return nil
	}
	delete(s.underway, a.change)
	for i := range s.steps {
		s.latencies[i] = append(s.latencies[i], d.latencies[i])
	}
	return s.print(s.line(a.change, d.latencies, d.note))
}

func (s *shop) print(line string) error {
	_, err := fmt.Fprintln(s.out, line)
	return err
}
