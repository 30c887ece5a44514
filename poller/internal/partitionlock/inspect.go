package partitionlock

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// fault is a problem with a session that holds the group's lock. The zero value means no problem.
type fault struct {
	pid  int32
	name string
}

// The names of faults, which are also their log messages.
const (
	// notAWorker means that the lock was left behind in a pooler's session, or was taken manually.
	// An operator must terminate that session.
	notAWorker = "lock_holder_is_not_a_worker"
	// noTakeover is a worker whose session this worker may not see, or may not terminate. If it
	// freezes, its events wait.
	noTakeover = "takeover_not_permitted"
	// stalledForeign is a frozen worker whose session this worker may not terminate. An operator
	// must do that.
	stalledForeign = "owner_stalled_and_not_ours"
	// stalledOurs is a frozen worker whose session this worker is allowed to terminate.
	stalledOurs = "owner_stalled_terminated"
)

// faultOf returns the problem with a lock holder, if any.
func faultOf(holder *eventsdb.OwnerSessionsRow) fault {
	switch stalled := holder.IdleS >= StalledAfter.Seconds(); {
	case !holder.Worker:
		return fault{holder.Pid, notAWorker}
	case stalled && holder.Ours:
		return fault{holder.Pid, stalledOurs}
	case stalled:
		return fault{holder.Pid, stalledForeign}
	case pgnames.Pooled(holder.Application): // If it freezes, the server ends its transaction.
	case holder.Hidden || !holder.Ours:
		return fault{holder.Pid, noTakeover}
	}
	return fault{}
}

// inspect checks the sessions that hold the group's lock, and logs each problem once. If permitted,
// it terminates a worker's session that has been idle for [StalledAfter], so that another worker
// can take over.
func (e *Elector) inspect(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := timeout.PerWait(ctx, 2*session.Lease)
	defer cancel()
	holders, err := e.lockHolders(ctx, conn)
	if err != nil {
		return fmt.Errorf("inspect the owner's session: %w", err)
	}
	if len(holders) == 0 {
		e.faults = nil // The lock has just been released.
		return nil
	}
	last := holders[len(holders)-1]
	e.warnIfDestinationDiffers(last.Application)
	if differs := last.Worker && last.Shares != (e.Setup != 0); differs != e.modeDiffers {
		e.modeDiffers = differs
		if differs {
			e.Log.Warn().Msg("other_workers_differ: some work alone (--single) and some share; give all replicas the same setting")
		}
	}

	var faults []fault
	for i := range holders {
		holder := &holders[i]
		found := faultOf(holder)
		if found == (fault{}) {
			continue
		}
		var terminateErr error
		if found.name == stalledOurs {
			_, terminateErr = session.AsLogin(ctx, conn, (*eventsdb.Queries).TerminateSession, holder.Pid)
		}
		faults = append(faults, found)
		switch {
		case slices.Contains(e.faults, found):
		case found.name == noTakeover:
			e.Log.Warn().Int32("pid", holder.Pid).Str("user", holder.UserName).Str("application", holder.Application).
				Msg(noTakeover + ": this worker's login role may not see or terminate that replica's session, so it cannot take over if the replica freezes; see " + manual.URL + "roles.md#replicas-with-different-logins")
		default:
			e.Log.Warn().Int32("pid", holder.Pid).Str("user", holder.UserName).Str("application", holder.Application).
				Str("client", holder.Client).Float64("idle_s", holder.IdleS).Err(terminateErr).Msg(found.name)
		}
	}
	e.faults = faults
	return nil
}

// lockHolders returns the sessions that hold the group's lock, the faulty ones first.
func (e *Elector) lockHolders(ctx context.Context, db pgsession.Beginner) ([]eventsdb.OwnerSessionsRow, error) {
	return session.AsLogin(ctx, db, (*eventsdb.Queries).OwnerSessions, eventsdb.OwnerSessionsParams{
		ApplicationPrefix: pgnames.OwnerApplication,
		LockKey:           int64(e.keys.Owner),
		PartitionKey:      int64(e.keys.Partition),
		KeeperKey:         int64(e.keys.Leader),
	})
}

// warnIfDestinationDiffers logs once if the active worker, identified by its application_name,
// delivers to another destination. A second worker that was started only to watch the events would
// take over when the first one stops. The real receiver would then stop getting events.
func (e *Elector) warnIfDestinationDiffers(application string) {
	theirs := pgnames.Destination(application)
	// Encode and decode this worker's destination in the same way, which removes secrets.
	ours := pgnames.Destination(pgnames.Application + pgnames.OwnerRole(e.Destination))
	if theirs == ours {
		theirs = ""
	}
	if theirs != "" && theirs != e.otherDestination {
		e.Log.Warn().Str("owner_delivers_to", theirs).Str("this_worker_delivers_to", ours).
			Msg("owner_delivers_elsewhere: when it stops, this worker takes over and delivers to its own destination; `outbox tail` shows events without consuming them")
	}
	e.otherDestination = theirs
}
