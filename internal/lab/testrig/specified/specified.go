// Package specified checks that the specification's plain queries of events.outbox give true
// answers. It has the rules that need no model of a run. Packages chaos and deploys add the rules
// that depend on what their handlers and operators have done.
package specified

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/operate/status"
)

// deadCount is the retry_count from which the specification calls an event a dead letter.
const deadCount = 10

const mirroredSQL = "SELECT (max(since) < 'infinity') IS TRUE FROM events.outbox_subscriber"

// Schema must be run before the first event. It adds a trigger that records each wrong change of
// retry_count, because a later snapshot cannot tell whether an event was ever dead. It also creates
// the audit's table, if audited is set.
func Schema(audited bool) string {
	const witness = `
		CREATE TABLE public.wrong_count (id bigint, old_count int, new_count int);
		CREATE FUNCTION public.note_wrong_count() RETURNS trigger LANGUAGE plpgsql AS $$
		BEGIN
			INSERT INTO public.wrong_count SELECT NEW.id, OLD.retry_count, NEW.retry_count
			WHERE (` + mirroredSQL + `) AND (NEW.retry_count < OLD.retry_count OR NOT EXISTS (
				SELECT FROM events.outbox_owed WHERE outbox_id = NEW.id AND next_retry_at = 'infinity'));
			RETURN NULL;
		END $$;
		CREATE TRIGGER note_wrong_count AFTER UPDATE OF retry_count ON events.outbox FOR EACH ROW
		WHEN (NEW.retry_count < OLD.retry_count OR OLD.retry_count < 10 AND NEW.retry_count >= 10)
		EXECUTE FUNCTION public.note_wrong_count();`
	if audited {
		return witness + audit.SQL()
	}
	return witness
}

// Table is one snapshot of events.outbox.
type Table struct {
	// Mirrored is false while the retry columns belong to a row reader, and before the first
	// subscriber. The rules of this package are suspended then.
	Mirrored bool
	Rows     []Row // in the order of their ids

	wrongCounts []string
}

// Row is an event, with the plain queries that select it.
type Row struct {
	ID   int64
	Data json.RawMessage

	InBacklog    bool // published_at IS NULL
	InDead       bool // published_at IS NULL AND retry_count >= 10
	InRetrying   bool // published_at IS NULL AND next_retry_at < 'infinity'
	InArchivable bool // published_at is in the past

	Columns  Failure   // the event's own retry columns
	Failures []Failure // of its deliveries
}

// Failure is a delivery that is in retry or dead, or the columns that mirror one.
type Failure struct {
	Subscriber string // empty if the event has none
	Count      int
	Error      string
	NextRetry  string // empty for NULL
}

// IsDead reports whether no retry is planned.
func (f Failure) IsDead() bool { return f.NextRetry == "infinity" }

func (f Failure) isUnclaimed() bool { return f.Subscriber == "" }

// severity is the retry_count that shows f, whatever the worker's MaxAttempts is.
func (f Failure) severity() int {
	if f.IsDead() {
		return max(f.Count, deadCount)
	}
	return min(f.Count, deadCount-1)
}

// String describes the row for a test's failure.
func (r Row) String() string {
	return fmt.Sprintf("event %d (published: %t, columns %+v, failures %+v)", r.ID, !r.InBacklog, r.Columns, r.Failures)
}

// IsUnclaimed reports whether the event is a dead letter for lack of a subscriber.
func (r Row) IsUnclaimed() bool { return slices.ContainsFunc(r.Failures, Failure.isUnclaimed) }

const rowsSQL = `
	SELECT id, payload->'data',
	       published_at IS NULL,
	       published_at IS NULL AND retry_count >= 10,
	       published_at IS NULL AND (next_retry_at < 'infinity') IS TRUE,
	       (published_at < clock_timestamp()) IS TRUE,
	       json_build_object('Count', retry_count, 'Error', last_error, 'NextRetry', next_retry_at),
	       (SELECT json_agg(json_build_object('Subscriber', w.subscriber, 'Count', w.retry_count,
	                                          'Error', w.last_error, 'NextRetry', w.next_retry_at))
	        FROM events.outbox_owed w
	        WHERE w.outbox_id = e.id
	          AND (w.retry_count > 0 OR w.last_error IS NOT NULL OR w.next_retry_at = 'infinity'))
	FROM events.outbox e WHERE occurred_at >= $1 ORDER BY id`

// Read takes a snapshot of the events that have occurred since the given time.
func Read(ctx context.Context, pool *pgxpool.Pool, since time.Time) (*Table, error) {
	var t Table
	err := pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, "SELECT ("+mirroredSQL+"), ARRAY(SELECT to_json(w)::text FROM public.wrong_count w)").
			Scan(&t.Mirrored, &t.wrongCounts)
		if err != nil {
			return err
		}
		rows, _ := tx.Query(ctx, rowsSQL, since) // CollectRows returns the error.
		t.Rows, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Row])
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read events.outbox: %w", err)
	}
	return &t, nil
}

// Check checks the rules that hold at every moment: each unpublished event shows its worst failure,
// retry_count never falls, and only a dead letter raises it to 10.
func (t *Table) Check() error {
	if len(t.wrongCounts) > 0 {
		return fmt.Errorf("retry_count has fallen, or has reached 10 without a dead letter: %s", t.wrongCounts)
	}
	for _, r := range t.Rows {
		if t.Mirrored && r.InBacklog && !r.showsWorst(r.Failures) && !r.hidesUnclaimed() {
			return fmt.Errorf("%s does not show its worst failure", r)
		}
	}
	return nil
}

// hidesUnclaimed reports whether the columns leave out only the lack of a subscriber. They do so
// until the stamper has found that no standby wants the event.
func (r Row) hidesUnclaimed() bool {
	return !r.showsWorst(r.Failures) && r.showsWorst(slices.DeleteFunc(slices.Clone(r.Failures), Failure.isUnclaimed))
}

// showsWorst allows a higher count than the failure's, and an error after the last failure has
// ended, because neither is ever reset.
func (r Row) showsWorst(failures []Failure) bool {
	if len(failures) == 0 {
		return r.Columns.NextRetry == ""
	}
	return slices.ContainsFunc(failures, func(f Failure) bool {
		isWorst := !slices.ContainsFunc(failures, func(other Failure) bool { return other.severity() > f.severity() })
		hasError := f.Error == "" || f.Error == r.Columns.Error
		return isWorst && hasError && r.Columns.NextRetry == f.NextRetry && r.Columns.Count >= f.severity()
	})
}

// CompareFailures checks the plain queries for failures against the counts of an overview. No
// failure may begin or end meanwhile, because the two were read at different moments.
//
// The overview counts deliveries, also those that began after their event was published. A plain
// query has one row for each unpublished event, so the other deliveries are added to its count.
func (t *Table) CompareFailures(o *status.Overview) error {
	if !t.Mirrored {
		return nil
	}
	var dead, retrying, unclaimed int64
	for _, r := range t.Rows {
		failures := slices.DeleteFunc(slices.Clone(r.Failures), Failure.isUnclaimed)
		deaths := int64(len(slices.DeleteFunc(slices.Clone(failures), func(f Failure) bool { return !f.IsDead() })))
		retries := int64(len(failures)) - deaths
		switch {
		case r.IsUnclaimed():
			unclaimed++ // The overview leaves it out while a deploy awaits it.
		case !r.InBacklog:
		case deaths > 0 && !r.InDead, deaths == 0 && retries > 0 && !r.InRetrying:
			return fmt.Errorf("the query for its failure misses %s", r)
		}
		dead += deaths
		retrying += retries
	}
	var errs []error
	if o.Dead < dead || o.Dead > dead+unclaimed {
		errs = append(errs, fmt.Errorf("status counts %d dead letters, but the table has %d, and %d unclaimed events", o.Dead, dead, unclaimed))
	}
	if o.Retrying != retrying {
		errs = append(errs, fmt.Errorf("status counts %d retries, but the table has %d", o.Retrying, retrying))
	}
	return errors.Join(errs...)
}

// CompareStatus adds the backlog to [Table.CompareFailures], so the stamper must have caught up
// too. The overview may count more, because it includes replays.
func (t *Table) CompareStatus(o *status.Overview) error {
	var waiting int64
	for _, r := range t.Rows {
		if t.Mirrored && r.InBacklog && len(r.Failures) == 0 {
			waiting++
		}
	}
	if o.Pending+o.Held < waiting {
		return fmt.Errorf("status counts %d pending and %d held events, but %d unpublished ones have no failure", o.Pending, o.Held, waiting)
	}
	return t.CompareFailures(o)
}
