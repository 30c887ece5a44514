package member

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/poller/internal/session"
)

// fault is what is wrong with the session that holds the lock; zero: nothing.
type fault struct {
	pid  int32
	name string
}

const (
	// notAWorker: the lock was left in a pooler's session, or somebody took it by hand. An operator
	// has to end it.
	notAWorker = "lock_holder_is_not_a_worker"
	// stalledForeign is a stalled owner of another role. An operator has to end it.
	stalledForeign = "owner_stalled_and_not_ours"
	// stalledOurs is a stalled owner that a standby may end.
	stalledOurs = "owner_stalled_terminated"
)

// faultOf judges the session that holds the lock.
func faultOf(holder *eventsdb.OwnerSessionsRow) fault {
	switch stalled := holder.IdleS >= StalledAfter.Seconds(); {
	case !holder.Worker:
		return fault{holder.Pid, notAWorker}
	case stalled && holder.Ours:
		return fault{holder.Pid, stalledOurs}
	case stalled:
		return fault{holder.Pid, stalledForeign}
	}
	return fault{}
}

// inspect looks at the sessions that hold the lock, and logs what is wrong with each, once. One
// that has been idle for long belongs to a process that is stopped, and is ended.
func (o *Elector) inspect(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, 2*session.Lease)
	defer cancel()
	holders, err := o.sessions(ctx, conn)
	if err != nil {
		return fmt.Errorf("look at the owner's session: %w", err)
	}
	if len(holders) == 0 {
		o.faults = nil // released just now
		return nil
	}
	last := holders[len(holders)-1]
	o.compare(last.Application)
	if other := last.Worker && last.Shares != (o.Setup != 0); other != o.otherMode {
		o.otherMode = other
		if other {
			o.Log.Warn().Msg("other_workers_differ: some work alone (--single) and some share; give all replicas the same")
		}
	}
	var faults []fault
	for i := range holders {
		holder := &holders[i]
		found := faultOf(holder)
		if found == (fault{}) {
			continue
		}
		var ending error
		if found.name == stalledOurs {
			_, ending = session.AsLogin(ctx, conn, (*eventsdb.Queries).TerminateSession, holder.Pid)
		}
		faults = append(faults, found)
		if !slices.Contains(o.faults, found) {
			o.Log.Warn().Int32("pid", holder.Pid).Str("user", holder.UserName).Str("application", holder.Application).
				Str("client", holder.Client).Float64("idle_s", holder.IdleS).Err(ending).Msg(found.name)
		}
	}
	o.faults = faults
	return nil
}

func (o *Elector) sessions(ctx context.Context, on pgsession.Beginner) ([]eventsdb.OwnerSessionsRow, error) {
	return session.AsLogin(ctx, on, (*eventsdb.Queries).OwnerSessions, eventsdb.OwnerSessionsParams{
		ApplicationPrefix: pgnames.OwnerApplication, LockKey: int64(o.keys.Owner), PartitionKey: int64(o.keys.Partition), KeeperKey: int64(o.keys.Keeper),
	})
}

// compare warns if the owner delivers to another destination, once. A second program that only
// wants to look at the events would take over when the owner stops, and the owner's receiver would
// wait.
func (o *Elector) compare(application string) {
	elsewhere := pgnames.Destination(application)
	own := pgnames.Destination(pgnames.Application + pgnames.OwnerRole(o.Destination)) // without secrets
	if elsewhere == own {
		elsewhere = ""
	}
	if elsewhere != "" && elsewhere != o.elsewhere {
		o.Log.Warn().Str("owner_delivers_to", elsewhere).Str("this_worker_delivers_to", own).
			Msg("owner_delivers_elsewhere: when it stops, this worker takes over and delivers to its own destination; `outbox tail` shows events and takes nothing away")
	}
	o.elsewhere = elsewhere
}
