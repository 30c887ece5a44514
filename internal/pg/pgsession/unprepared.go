package pgsession

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

const (
	// unpreparedRuns is how often a connection runs a start-up statement before it prepares it. A
	// start makes several checks twice: before and after it takes the group's lock.
	unpreparedRuns = 2
	runsKey        = "outbox/unprepared-runs"
)

// isStartupStatement reports whether a start or a drain runs sql too rarely to spend a round trip
// on preparing it. The arguments and results of an unprepared statement travel as text. So list no
// statement that takes jsonb, which pgx would encode as bytea, or whose caller reads raw values.
func isStartupStatement(sql string) bool {
	switch sql {
	case serverModeQuery, eventsdb.SessionHere, eventsdb.ServerTime, eventsdb.RestoreSigns,
		// The group's locks, and the gate.
		eventsdb.StandBy, eventsdb.OtherSetups, eventsdb.TryShare, eventsdb.TryOwn, eventsdb.TuneSession,
		eventsdb.Join, eventsdb.Members, eventsdb.TryWhole, eventsdb.Leave, eventsdb.ReleaseAll,
		eventsdb.Notify, eventsdb.CloseGate, eventsdb.WakeGroups,
		// The registration.
		eventsdb.Checkpoints, eventsdb.CheckCheckpoint, eventsdb.ScanUnmarked, eventsdb.SaveSweep,
		eventsdb.HoldSubscribers, eventsdb.RosterTime, eventsdb.ForgetStaleReceipts,
		eventsdb.RosterGroups, eventsdb.RosterSubscribers, eventsdb.PeriodsOfGroup,
		// The first turn of each task.
		eventsdb.NewestAreWanted, eventsdb.UnmarkedSpans, eventsdb.ReadSequence, eventsdb.MoveDue,
		eventsdb.NextToStamp, eventsdb.FinishedBlocks, eventsdb.OtherGroupExists,
		eventsdb.WriteReport, eventsdb.DeleteReport:
		return true
	}
	return strings.HasPrefix(sql, "LISTEN ")
}

// takeUnpreparedRun reports whether this run of sql should skip the preparation, and counts it.
func takeUnpreparedRun(conn *pgx.Conn, sql string) bool {
	// pgx parses times only in the ISO style, which a service can change on a shared connection.
	if !isStartupStatement(sql) || !strings.HasPrefix(conn.PgConn().ParameterStatus("DateStyle"), "ISO") {
		return false
	}
	data := conn.PgConn().CustomData()
	runs, found := data[runsKey].(map[string]int)
	if !found {
		runs = make(map[string]int)
		data[runsKey] = runs
	}
	if runs[sql] == unpreparedRuns {
		return false
	}
	runs[sql]++
	return true
}

// queryPreparingLate is [query], except for the first runs of a start-up statement.
func queryPreparingLate(ctx context.Context, conn *pgx.Conn, sql string, args []any) (pgx.Rows, error) {
	unprepared := takeUnpreparedRun(conn, sql)
	if unprepared {
		return queryWithOurTypes(ctx, conn, sql, append([]any{pgx.QueryExecModeExec}, args...))
	}
	return query(ctx, conn, sql, args)
}
