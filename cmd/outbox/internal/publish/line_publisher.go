package publish

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/screen"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// publishLines publishes the events on standard input.
func publishLines(ctx context.Context, app *cli.App, conn *pgx.Conn) error {
	p := &linePublisher{
		publish: func(ctx context.Context, messages []outbox.Message) (ids []int64, err error) {
			err = pgsession.Within(ctx, conn, pgsession.Writing, func(tx pgx.Tx) (err error) {
				ids, err = outbox.PublishBatch(ctx, tx, messages)
				return err
			})
			return ids, err
		},
		out:  bufio.NewWriter(app.Stdout),
		next: 1,
	}
	if screen.IsTerminal(app.Stderr) {
		p.progress = &progress{w: app.Stderr, began: time.Now()}
	}
	err := p.run(ctx, newBatches(ctx, app.Stdin, warnOnce(app)))
	p.progress.show(p.published, time.Now(), "\n")
	if err == nil && p.published == 0 {
		app.Warn("nothing was published: standard input had no events", nil)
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
		if err := p.print(ids); cli.IsBrokenPipe(err) {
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
	return cli.OutputError(p.out.Flush())
}

// stopped adds to an error how to go on.
func (p *linePublisher) stopped(ctx context.Context, err error) error {
	if errors.Is(err, ctx.Err()) {
		err = errors.New("interrupted")
	}
	if p.published == 0 {
		return fmt.Errorf("%w; nothing was published", err)
	}
	return fmt.Errorf("%w; published %s before that: go on from line %d", err, screen.Count(p.published, "event"), p.next)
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
	fmt.Fprintf(p.w, "\rpublished %s in %s (%s a second)\x1b[K%s", screen.Count(published, "event"), elapsed.Round(every), words.Count(int64(math.Round(rate))), end)
}
