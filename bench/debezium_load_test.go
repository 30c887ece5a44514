package bench

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

const (
	loadAggregates = 1000
	// loadSessions divides loadAggregates, so one session publishes all events of an aggregate.
	loadSessions = 8
)

// load is a series of numbered events, with the times at which they were sent and arrived.
type load struct {
	statement     string // publishes an event, given its aggregate type, key and payload
	aggregateType string
	// mark precedes the number in a payload. It differs between loads, and no converter escapes it.
	mark          string
	sent, arrived []time.Time
}

func newLoad(statement, aggregateType string, events int) *load {
	return &load{
		statement: statement, aggregateType: aggregateType, mark: fmt.Sprintf("#%08x:", rand.Uint32()),
		sent: make([]time.Time, events), arrived: make([]time.Time, events),
	}
}

func aggregateKey(n int) string {
	return fmt.Sprintf("018f6b1e-7c5d-7e2a-8a3b-%012d", n%loadAggregates)
}

// payload returns about 1,500 bytes of JSON.
func (l *load) payload(n int) string {
	lines := make([]string, 8)
	for i := range lines {
		title := strings.Repeat(fmt.Sprintf("article %016x ", rand.Uint64()), 5)
		lines[i] = fmt.Sprintf(`{"sku": "%016x", "cents": %d, "title": %q}`, rand.Uint64(), 1000+rand.IntN(9000), title)
	}
	return fmt.Sprintf(`{"n": "%s%d#", "lines": [%s]}`, l.mark, n, strings.Join(lines, ", "))
}

// publishSteadily commits one session's share of the events. Each has a transaction of its own, at
// a random moment of its time slot.
func (l *load) publishSteadily(ctx context.Context, conn *pgx.Conn, session int, start time.Time, slot time.Duration) error {
	for n := session; n < len(l.sent); n += loadSessions {
		precise.Sleep(time.Until(start.Add(time.Duration(n)*slot + rand.N(slot))))
		err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, l.statement, l.aggregateType, aggregateKey(n), l.payload(n))
			l.sent[n] = time.Now()
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// publishBacklog commits one session's share of the events at once, ten in each transaction.
func (l *load) publishBacklog(ctx context.Context, conn *pgx.Conn, session int) error {
	for n := session; n < len(l.sent); {
		var batch pgx.Batch
		for ; n < len(l.sent) && batch.Len() < 10; n += loadSessions {
			batch.Queue(l.statement, l.aggregateType, aggregateKey(n), l.payload(n))
		}
		if err := conn.SendBatch(ctx, &batch).Close(); err != nil {
			return err
		}
	}
	return nil
}

// receive waits for every event. It fails if one is repeated, or overtakes one of its aggregate.
func (l *load) receive(ctx context.Context, consumer *kgo.Client) error {
	for missing := len(l.arrived); missing > 0; {
		fetches := consumer.PollFetches(ctx)
		now := time.Now()
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("%d of %d events have not arrived: %w", missing, len(l.arrived), err)
		}
		for record := range fetches.RecordsAll() {
			_, rest, marked := bytes.Cut(record.Value, []byte(l.mark))
			if !marked {
				continue // A relay may repeat an earlier load's events after its restart.
			}
			number, _, _ := bytes.Cut(rest, []byte("#"))
			n, err := strconv.Atoi(string(number))
			switch {
			case err != nil:
				return fmt.Errorf("a record is damaged: %.200s", record.Value)
			case !l.arrived[n].IsZero():
				return fmt.Errorf("event %d has arrived twice", n)
			case n >= loadAggregates && l.arrived[n-loadAggregates].IsZero():
				return fmt.Errorf("event %d has overtaken event %d", n, n-loadAggregates)
			}
			l.arrived[n] = now
			missing--
		}
	}
	return nil
}

// latency returns a percentile of the time from before the commit to the consumer, in milliseconds.
func (l *load) latency(percentile float64) float64 {
	var delays stats.Durations
	for n, sent := range l.sent {
		delays.Add(l.arrived[n].Sub(sent))
	}
	return delays.At(percentile) / 1000
}

// perSecond returns the rate of events, from the first of their times to the last.
func perSecond(times []time.Time) float64 {
	first := slices.MinFunc(times, time.Time.Compare)
	last := slices.MaxFunc(times, time.Time.Compare)
	return float64(len(times)-1) / last.Sub(first).Seconds()
}
