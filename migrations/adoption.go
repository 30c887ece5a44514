package migrations

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
)

const (
	// adoptionVersion is the migration that adopts (takes over) an existing events.outbox table.
	adoptionVersion = 1
	// deadLettersVersion is the migration that changes rows of an adopted table.
	deadLettersVersion = 2
	// firstReleasedVersion is the oldest schema version of any release. An adopted table at a lower
	// version means that the adoption is not finished.
	firstReleasedVersion = 15
)

// migrate applies the migrations after version from. If they adopt an existing table, it reports
// the table's contents, the rows that were changed, and the operator's next steps.
func migrate(ctx context.Context, db *sql.DB, from, tries int, report reporter) error {
	if from < adoptionVersion {
		if err := apply(ctx, db, adoptionVersion, tries, report.done); err != nil {
			return err
		}
	}

	adopting, err := isAdopting(ctx, db, from)
	if err != nil {
		return err
	}
	if adopting && from < deadLettersVersion {
		if err := convertDeadLetters(ctx, db, tries, report); err != nil {
			return err
		}
	}
	if err := apply(ctx, db, Latest, tries, report.done); err != nil {
		return err
	}
	if !adopting {
		return nil
	}
	if err := reportAdoption(ctx, db, report.adoption); err != nil {
		warn(ctx, "events.outbox is adopted, but its events could not be counted ("+err.Error()+"): see "+manual.URL+"adopting.md for the next steps")
	}
	return nil
}

// isAdopting reports whether the migrations after version from complete an adoption. An earlier run
// may have begun it.
func isAdopting(ctx context.Context, db *sql.DB, from int) (bool, error) {
	if from >= firstReleasedVersion {
		return false, nil
	}
	var adopted bool
	if err := db.QueryRowContext(ctx, "SELECT EXISTS (SELECT FROM events.outbox_meta WHERE adopted)").Scan(&adopted); err != nil {
		return false, fmt.Errorf("read events.outbox_meta: %w", err)
	}
	return adopted, nil
}

// countExhausted counts the rows that 00002_dead_letters.sql changes. It uses
// outbox_unpublished_idx.
const countExhausted = `SELECT count(*) FROM events.outbox
	WHERE published_at IS NULL AND retry_count >= 10 AND next_retry_at IS DISTINCT FROM 'infinity'`

// convertDeadLetters applies the migration that turns events without attempts left into dead
// letters. It reports their number immediately, because a later migration can fail, and the next
// run could no longer count them.
func convertDeadLetters(ctx context.Context, db *sql.DB, tries int, report reporter) error {
	var exhausted int64
	if err := db.QueryRowContext(ctx, countExhausted).Scan(&exhausted); err != nil {
		return fmt.Errorf("count the dead letters: %w", err)
	}
	if err := apply(ctx, db, deadLettersVersion, tries, report.done); err != nil {
		return err
	}
	if exhausted > 0 {
		report.adoption(fmt.Sprintf("changed next_retry_at to infinity for %s with 10 or more attempts, which identifies a dead letter",
			words.Quantity(exhausted, "event")))
	}
	return nil
}

// countAdopted counts the events by state. It scans the whole table, but does not block publishers.
const countAdopted = `SELECT count(*), count(published_at),
	       count(*) FILTER (WHERE published_at IS NULL AND next_retry_at IS NULL),
	       count(*) FILTER (WHERE published_at IS NULL AND next_retry_at < 'infinity'),
	       count(*) FILTER (WHERE published_at IS NULL AND next_retry_at = 'infinity'),
	       EXISTS (SELECT FROM events.outbox_subscriber WHERE name = $1)
	FROM events.outbox`

// reportAdoption reports the contents of the adopted table, and the operator's next steps.
func reportAdoption(ctx context.Context, db *sql.DB, report func(string)) error {
	var total, published, pending, retrying, dead int64
	var hasPoller bool
	err := db.QueryRowContext(ctx, countAdopted, groups.OwnPoller).Scan(&total, &published, &pending, &retrying, &dead, &hasPoller)
	if err != nil {
		return err
	}

	report(fmt.Sprintf("adopted events.outbox with %s: %s published, %s pending, %s in retry, %s",
		words.Quantity(total, "event"), words.Count(published), words.Count(pending), words.Count(retrying), words.Quantity(dead, "dead letter")))
	if dead > 0 {
		report("its dead letters stay dead for every group until you decide: see `outbox dead list`")
	}
	if hasPoller {
		report("your own poller keeps setting published_at: no worker sets it while subscriber " + groups.OwnPoller + " exists")
		report("next: run a pilot beside the poller with `outbox run --group NAME`")
		report("to cut over: stop your poller, start the group that replaces it, then run `outbox subscriber forget " + groups.OwnPoller + "`")
	} else {
		warn(ctx, "no poller of your own is registered for events.outbox: if one reads the table, it will lose events to a worker, "+
			"which sets published_at; stop it before you start a worker, or register it as "+manual.URL+"adopting.md says")
	}
	report(manual.URL + "adopting.md has each step, and the way back")
	return nil
}
