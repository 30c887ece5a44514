package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/input"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

func newPublishCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "publish",
		Short: "Publish one event, or many from standard input",
		Long: `Publish one event that flags describe, or many from standard input. It prints the id of each event.

Standard input has one JSON object per line, with the fields aggregate_type, aggregate_id, type and data. The fields
version, correlation_id and causation_id are optional. Each transaction publishes up to 500 lines. If a line is wrong,
the message says which one, and from which line to go on.

If TRACEPARENT is set, the events belong to that trace.`,
		Example: `  outbox publish --aggregate-type invoice --aggregate-id 018f6b1e-7c5d-7e2a-8a3b-4c5d6e7f8091 \
                 --type InvoicePaid --data '{"amount": 4200}'
  outbox publish < events.ndjson
  tail -n +501 events.ndjson | outbox publish          go on from line 501`,
	}
	var message *outbox.Message // nil: read standard input
	var how exporting
	describe := messageFlags(cmd, a.warnOnce())
	a.completeFlag(cmd, "type", eventTypes)
	a.completeFlag(cmd, "aggregate-type", aggregateTypes)
	check := func(cmd *cobra.Command, _ []string) (err error) {
		var tracesErr error
		message, err = describe()
		how, tracesErr = a.tracesWanted()
		if err == nil && message == nil && screen.IsTerminal(a.stdin) {
			err = usageErrorf("nothing to publish: describe an event with flags, or send lines to standard input (see `outbox publish --help`)")
		}
		return errors.Join(err, tracesErr)
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		spans, err := openTraces(ctx, how, a.warn)
		if err != nil {
			return err
		}
		defer spans.close()
		conn, err := addr.connect(ctx)
		if err != nil {
			return err
		}
		defer closeConn(ctx, conn)
		ctx = spans.publishing(ctx, a.environment)
		if message == nil {
			return a.publishLines(ctx, conn)
		}
		// Not interrupted: nobody would know whether it was committed.
		id, err := publishOne(context.WithoutCancel(ctx), conn, *message)
		if invalid, ok := errors.AsType[*outbox.InvalidMessageError](err); ok {
			return usageErrorf("%s", problems(invalid.Fields, invalid.Fields[0].Index, messageFlag))
		}
		if err != nil {
			return err
		}
		return a.printf("%d\n", id)
	})
}

// publishOne uses a transaction, because behind a pooler only a transaction has our settings.
func publishOne(ctx context.Context, conn *pgx.Conn, message outbox.Message) (id int64, err error) {
	err = pgsession.Within(ctx, conn, pgsession.Writing, func(tx pgx.Tx) (err error) {
		id, err = outbox.Publish(ctx, tx, message)
		return err
	})
	return id, err
}

// warnOnce returns a function that prints only its first warning: each line of a file can have one.
func (a *app) warnOnce() func(text string) {
	var once sync.Once
	return func(text string) { once.Do(func() { a.warn(text, nil) }) }
}

// messageFlag returns the flag for a field of a message.
func messageFlag(field string) string {
	return "--" + strings.ReplaceAll(strings.TrimPrefix(field, "event_"), "_", "-")
}

// messageFlags adds the flags that describe an event. The function that it returns reads them: nil
// if there are none.
func messageFlags(cmd *cobra.Command, warn func(string)) func() (*outbox.Message, error) {
	var d description
	var data string
	version := number(1)
	flags := cmd.Flags()
	flags.StringVar(&d.AggregateType, "aggregate-type", "", "what the event is about, such as invoice")
	flags.StringVar(&d.AggregateID, "aggregate-id", "", "which one: its own `KEY`, or a UUID")
	flags.StringVar(&d.EventType, "type", "", "what happened, such as InvoicePaid; --event-type is the same")
	flags.StringVar(&data, "data", "", "the data of the event, as `JSON`")
	flags.Var(&version, "version", "the version of the data's format")
	flags.StringVar(&d.CorrelationID, "correlation-id", "", "the request or workflow that the event belongs to")
	flags.StringVar(&d.CausationID, "causation-id", "", "the public id of the event that caused this one")
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "event-type" {
			name = "type"
		}
		return pflag.NormalizedName(name)
	})
	names := []string{"aggregate-type", "aggregate-id", "type", "data", "version", "correlation-id", "causation-id"}
	onlyAsFlags(flags, names...)
	return func() (*outbox.Message, error) {
		if !slices.ContainsFunc(names, flags.Changed) {
			return nil, nil
		}
		if flags.Changed("version") {
			d.Version = (*int)(&version)
		}
		if flags.Changed("data") {
			d.Data = append(json.RawMessage{}, input.Trim([]byte(data))...) // not nil
		}
		message, wrong := d.message(warn)
		if len(wrong) > 0 {
			return nil, usageErrorf("%s", problems(wrong, 0, messageFlag))
		}
		return &message, nil
	}
}

// publishLines publishes the events on standard input.
func (a *app) publishLines(ctx context.Context, conn *pgx.Conn) error {
	p := &linePublisher{
		publish: func(ctx context.Context, messages []outbox.Message) (ids []int64, err error) {
			err = pgsession.Within(ctx, conn, pgsession.Writing, func(tx pgx.Tx) (err error) {
				ids, err = outbox.PublishBatch(ctx, tx, messages)
				return err
			})
			return ids, err
		},
		out:  bufio.NewWriter(a.stdout),
		next: 1,
	}
	if screen.IsTerminal(a.stderr) {
		p.progress = &progress{w: a.stderr, began: time.Now()}
	}
	err := p.run(ctx, newBatches(ctx, a.stdin, a.warnOnce()))
	p.progress.show(p.published, time.Now(), "\n")
	if err == nil && p.published == 0 {
		a.warn("nothing was published: standard input had no events", nil)
	}
	return err
}

// linePublisher publishes batches in order, and remembers how far it has come.
type linePublisher struct {
	publish   func(context.Context, []outbox.Message) ([]int64, error)
	out       *bufio.Writer
	progress  *progress // nil: none
	published int
	next      int   // the first line that is not published
	unread    error // nobody reads the ids any more
}

func (p *linePublisher) run(ctx context.Context, b batches) error {
	for {
		batch, err := b.next(ctx)
		if err != nil {
			return p.stopped(ctx, err)
		}
		if len(batch.messages) == 0 {
			return p.unread
		}
		// Not interrupted: nobody would know whether the batch was committed.
		ids, err := p.publish(context.WithoutCancel(ctx), batch.messages)
		if err != nil {
			return p.stopped(ctx, batch.failed(err))
		}
		p.published += len(ids)
		p.next = batch.last() + 1
		if err := p.print(ids); readerLeft(err) {
			p.unread = err // the other events are published all the same
		} else if err != nil {
			return p.stopped(ctx, err)
		}
		p.progress.show(p.published, time.Now(), "")
	}
}

func (p *linePublisher) print(ids []int64) error {
	for _, id := range ids {
		_, _ = p.out.Write(strconv.AppendInt(p.out.AvailableBuffer(), id, 10)) // Flush returns the error
		_ = p.out.WriteByte('\n')
	}
	return outputError(p.out.Flush())
}

// stopped adds to an error how to go on.
func (p *linePublisher) stopped(ctx context.Context, err error) error {
	if errors.Is(err, ctx.Err()) {
		err = errors.New("interrupted")
	}
	if p.published == 0 {
		return fmt.Errorf("%w; nothing was published", err)
	}
	return fmt.Errorf("%w; published %s before that: go on from line %d", err, counted(p.published, "event"), p.next)
}

// progress is a line on a terminal that counts published events. A nil one shows nothing.
type progress struct {
	w            io.Writer
	began, shown time.Time
}

// show rewrites the line in place, at most ten times a second. It always does so if it has an end.
func (p *progress) show(published int, now time.Time, end string) {
	const every = 100 * time.Millisecond
	if p == nil || end == "" && now.Sub(p.shown) < every {
		return
	}
	p.shown = now
	elapsed := now.Sub(p.began)
	rate := float64(published) / max(elapsed.Seconds(), 1e-3)
	fmt.Fprintf(p.w, "\rpublished %s in %s (%s a second)\x1b[K%s", counted(published, "event"), elapsed.Round(every), words.Count(int64(math.Round(rate))), end)
}
