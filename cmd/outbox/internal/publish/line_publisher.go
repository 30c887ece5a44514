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
)

// publishLines publishes the events on standard input. lock makes each of them lock its aggregate.
func publishLines(ctx context.Context, app *cli.App, conn *pgx.Conn, lock bool) error {
	p := &linePublisher{
		publish: func(ctx context.Context, messages []outbox.Message) ([]int64, error) {
			for i := range messages {
				messages[i].LockAggregate = messages[i].LockAggregate || lock
			}
			return outbox.PublishBatch(ctx, autocommit{conn}, messages)
		},
		out:      bufio.NewWriter(app.Stdout),
		nextLine: 1,
	}
	if screen.IsTerminal(app.Stderr) {
		p.progress = &progress{w: app.Stderr, began: time.Now()}
	}
	err := p.run(ctx, newBatchReader(ctx, app.Stdin))
	p.progress.show(p.published, time.Now(), "\n")
	if err == nil && p.published == 0 {
		app.Warn("nothing was published: standard input had no events", nil)
	}
	return err
}

// linePublisher publishes batches in order, and tracks the line to resume from after an error.
type linePublisher struct {
	publish    func(context.Context, []outbox.Message) ([]int64, error)
	out        *bufio.Writer
	progress   *progress // nil unless standard error is a terminal
	published  int
	nextLine   int   // the first line that is not published
	brokenPipe error // set once the reader of the printed ids has exited
}

func (p *linePublisher) run(ctx context.Context, b batchReader) error {
	for {
		batch, err := b.next(ctx)
		if err != nil {
			return p.withResumeHint(ctx, err)
		}
		if len(batch.messages) == 0 {
			return p.brokenPipe
		}
		ids, err := p.publish(ctx, batch.messages)
		if err != nil {
			return p.withResumeHint(ctx, batch.wrapError(err))
		}
		p.published += len(ids)
		p.nextLine = batch.lastLine() + 1
		if err := p.print(ids); cli.IsBrokenPipe(err) {
			p.brokenPipe = err // The remaining events are still published.
		} else if err != nil {
			return p.withResumeHint(ctx, err)
		}
		p.progress.show(p.published, time.Now(), "")
	}
}

func (p *linePublisher) print(ids []int64) error {
	for _, id := range ids {
		// Flush returns any write error.
		_, _ = p.out.Write(strconv.AppendInt(p.out.AvailableBuffer(), id, 10))
		_ = p.out.WriteByte('\n')
	}
	return cli.OutputError(p.out.Flush())
}

// withResumeHint adds to err how many events were published, and which line to resume from.
func (p *linePublisher) withResumeHint(ctx context.Context, err error) error {
	if errors.Is(err, ctx.Err()) {
		err = errors.New("interrupted")
	}
	if p.published == 0 {
		if errors.Is(err, errUnconfirmed) {
			return err
		}
		return fmt.Errorf("%w; nothing was published", err)
	}
	return fmt.Errorf("%w; published %s before that: resume from line %d",
		err, screen.Count(p.published, "event"), p.nextLine)
}

// progress is a terminal line that counts published events. A nil *progress prints nothing.
type progress struct {
	w            io.Writer
	began, shown time.Time
}

// show redraws the line at most ten times a second. A non-empty end is appended, and forces the
// redraw.
func (p *progress) show(published int, now time.Time, end string) {
	const every = 100 * time.Millisecond
	if p == nil || end == "" && now.Sub(p.shown) < every {
		return
	}
	p.shown = now
	elapsed := now.Sub(p.began)
	rate := float64(published) / max(elapsed.Seconds(), 1e-3)
	fmt.Fprintf(p.w, "\rpublished %s in %s (%s a second)\x1b[K%s",
		screen.Count(published, "event"), elapsed.Round(every), words.Count(int64(math.Round(rate))), end)
}
