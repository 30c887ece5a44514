package incident

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/redact"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	// LockedAfter is how long a lock must persist to count as an incident. Migrations hold their
	// locks for less time.
	LockedAfter = time.Second
	// lockPollInterval is how often a lock is checked until LockedAfter has passed.
	lockPollInterval = 100 * time.Millisecond
)

// These texts replace the headline and summary of a status report that a table lock has blocked.
const (
	LockedHeadline = "A table is locked"
	LockedSummary  = "Events and workers cannot be shown until the lock ends. Do not restart the workers: they resume by themselves."
)

// FullPoolerAdvice is the advice to print when the caller's statements get no response, so that it
// cannot even check for locks.
const FullPoolerAdvice = "behind a pooler, statements that wait for a locked table can fill the pool: " +
	"to see the cause, run `outbox status` with the server's direct address"

// FindLock returns an incident for the lock that hinders the workers most. If there is no lock, it
// returns nil immediately. Otherwise it checks that the lock persists for [LockedAfter].
func FindLock(ctx context.Context, q *eventsdb.Queries, workers Workers) (*Incident, error) {
	found, err := findTableLock(ctx, q, workers)
	if err == nil && found == nil && workers.LockedEvent {
		found, err = findEventLock(ctx, q)
	}
	if errors.Is(err, pgx.ErrNoRows) { // The holder's session or transaction has just ended.
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("check for locks: %w", err)
	}
	return found, nil
}

// Watch monitors locks in the background while the caller runs an operation that may block. It
// calls find every [LockedAfter], and passes the first lock that blocks reads to onFound. The stop
// function ends the monitoring, and returns that lock or nil.
func Watch(ctx context.Context, find func(context.Context) (*Incident, error), onFound func(*Incident)) (stop func() *Incident) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan *Incident, 1)
	go func() {
		defer close(result)
		for pause.For(ctx, LockedAfter) == nil {
			lock, _ := find(ctx) // The operation itself reports an outage.
			if lock != nil && lock.BlocksReads {
				result <- lock
				onFound(lock)
				return
			}
		}
	}()
	return func() (lock *Incident) {
		cancel()
		for lock = range result { // Draining the channel waits for the goroutine to exit.
		}
		return lock
	}
}

// persistentRows polls read for [LockedAfter], and returns the rows that were in every result.
// Polling is needed because pg_locks does not show how long a lock has been held, and only
// privileged roles can see a transaction's age.
func persistentRows[Row comparable](ctx context.Context, read func(context.Context) ([]Row, error)) ([]Row, error) {
	rows, err := read(ctx)
	if err != nil {
		return nil, err
	}
	until := time.Now().Add(LockedAfter)
	for len(rows) > 0 && time.Now().Before(until) {
		if err := pause.For(ctx, lockPollInterval); err != nil {
			return nil, err
		}
		current, err := read(ctx)
		if err != nil {
			return nil, err
		}
		rows = slices.DeleteFunc(rows, func(row Row) bool { return !slices.Contains(current, row) })
	}
	return rows, nil
}

// findTableLock returns an incident for a persistent lock or lock request on one of the workers'
// tables, or nil.
func findTableLock(ctx context.Context, q *eventsdb.Queries, workers Workers) (*Incident, error) {
	locks, err := persistentRows(ctx, func(ctx context.Context) ([]eventsdb.TableLocksRow, error) {
		return q.TableLocks(ctx, workers.tables())
	})
	if err != nil || len(locks) == 0 {
		return nil, err
	}
	lock := locks[0]
	found := &Incident{Kind: Locked, BlocksReads: lock.BlocksReads, StopsAll: lock.TableName == "events.outbox"}
	effect := "Writes to the table wait, and no event is lost."
	if lock.BlocksReads {
		effect = "Reads and writes of the table wait, and no event is lost."
	}

	if lock.Pid == 0 { // A prepared transaction has no session.
		name, err := q.PreparedTransactionOf(ctx, lock.Transaction)
		if err != nil {
			return nil, err
		}
		found.Title = lock.TableName + " is locked by prepared transaction " + words.SQLLiteral(name)
		found.Text = effect
		found.Remedies = []Remedy{{"Let its coordinator commit it. If it was abandoned", "ROLLBACK PREPARED " + words.SQLLiteral(name) + ";"}}
		return found, nil
	}

	holder, err := q.DescribeSession(ctx, lock.Pid)
	if err != nil {
		return nil, err
	}
	found.Title = fmt.Sprintf("%s is locked by session %d", lock.TableName, lock.Pid)
	if lock.Granted {
		found.Text = "The holder is " + describeSession(lock.Pid, holder) + ". " + effect
		found.Remedies = []Remedy{terminateRemedy(lock.Pid)}
		return found, nil
	}

	// The lock is not granted yet. Later statements queue behind the request, so cancelling it
	// unblocks them all.
	found.Text = "Statements queue behind " + describeSession(lock.Pid, holder) + ", which has requested the lock"
	found.Remedies = []Remedy{{"Cancel the request, and repeat its statement later", fmt.Sprintf("SELECT pg_cancel_backend(%d);", lock.Pid)}}
	if len(holder.WaitsFor) > 0 && holder.WaitsFor[0] != 0 {
		pid := holder.WaitsFor[0]
		blocker, err := q.DescribeSession(ctx, pid)
		if err != nil {
			return nil, err
		}
		found.Text += " and waits for " + describeSession(pid, blocker)
		found.Remedies = append(found.Remedies, Remedy{"Or end the session that it waits for", terminateRemedy(pid).Command})
	}
	found.Text += ". " + effect
	return found, nil
}

// findEventLock returns an incident for a persistent row lock on an event, or nil.
func findEventLock(ctx context.Context, q *eventsdb.Queries) (*Incident, error) {
	locks, err := persistentRows(ctx, q.EventLockHolders)
	if err != nil || len(locks) == 0 {
		return nil, err
	}
	lock := locks[0]
	holder, err := q.DescribeSession(ctx, lock.Pid)
	if err != nil {
		return nil, err
	}
	return &Incident{
		Kind:     Locked,
		Title:    fmt.Sprintf("Event %d is locked by session %d", lock.EventID, lock.Pid),
		Text:     "The holder is " + describeSession(lock.Pid, holder) + ". The event cannot be marked as published, but other events are not affected.",
		Remedies: []Remedy{terminateRemedy(lock.Pid)},
	}, nil
}

func terminateRemedy(pid int32) Remedy {
	return Remedy{
		When:    "Let it finish. If it was left open, end the session, which rolls its transaction back",
		Command: fmt.Sprintf("SELECT pg_terminate_backend(%d);", pid),
	}
}

// describeSession formats the details of a session that the current role can see. It omits the
// session's statement, which can contain user data.
func describeSession(pid int32, s eventsdb.DescribeSessionRow) string {
	var facts []string
	add := func(label, value string) {
		if value != "" {
			facts = append(facts, label+value)
		}
	}
	add("", redact.Addresses(s.Application))
	add("user ", s.UserName)
	add("from ", s.Client)
	add("", s.State)
	if s.OpenS >= 0 {
		add("open for ", words.Duration(time.Duration(s.OpenS*float64(time.Second))))
	}
	if len(facts) == 0 {
		return fmt.Sprintf("session %d", pid)
	}
	return fmt.Sprintf("session %d (%s)", pid, words.Clean(strings.Join(facts, ", ")))
}
