// Package preflight checks that a database is ready for a worker. A starting worker and `outbox
// doctor` share these checks.
package preflight

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/audit"
	"github.com/outbox/outbox/internal/lib/manual"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

// ErrNotMigrated is re-exported and documented by the root package.
var ErrNotMigrated = errors.New("the outbox schema is not up to date")

// Needs lists the optional features of a worker that require further privileges.
type Needs struct {
	Audit, Archive bool
	IfReset        ResetPolicy
	// Program is the worker's own check, or nil.
	Program pgsession.Check
}

// Facts holds the properties of the database that a worker reads at startup.
type Facts struct {
	Version   int32     // the schema version
	Namespace uuid.UUID // the namespace from which public event ids are derived
	Sequence  string    // the name of the sequence of events.outbox.id
	Login     string    // the session's user
	Role      string    // the current user, which differs from Login after SET ROLE
}

// Check returns an error, with advice, if a worker cannot run on the database. It logs a warning
// for each setting that can delay events.
func Check(ctx context.Context, conn *pgx.Conn, needs Needs, log zerolog.Logger) (f Facts, err error) {
	defer func() {
		if errtext.SQLState(err) == errtext.InsufficientPrivilege {
			err = fmt.Errorf("%w: %w: %s", audit.ErrPrivileges, err, words.GrantsAdvice)
		}
	}()
	q := eventsdb.New(pgsession.Statements(conn))
	restored := func(ctx context.Context) error { return checkRestored(ctx, q) }
	if err := batch.Do(ctx, batch.With(&f.Version, readVersion, q), restored); err != nil {
		return f, err
	}
	if f.Version == schema.Latest {
		if err := checkObjects(ctx, conn, log); err != nil {
			return f, err
		}
	}

	var facts eventsdb.SchemaFactsRow
	var ids eventsdb.IDSequenceRow
	var notifyMode string
	checks := []batch.Step{
		// Obstacles come first, because row-level security can hide the namespace.
		func(ctx context.Context) error { return CheckObstacles(ctx, q, log) },
		batch.Named("read events.outbox_meta", batch.Into(&facts, q.SchemaFacts)),
		func(ctx context.Context) (err error) {
			ids, err = IDSequence(ctx, q)
			if err != nil {
				return err
			}
			if ids.Cache > 1 {
				return fmt.Errorf("sessions cache %d ids at a time, which would reorder events: run ALTER SEQUENCE %s CACHE 1",
					ids.Cache, ids.Name)
			}
			return batch.Do(ctx,
				func(ctx context.Context) error { return checkGrants(ctx, q, ids.Name, needs) },
				func(ctx context.Context) error { return checkMarks(ctx, q, ids.Name) },
			)
		},
		batch.Named("read the notify mode", batch.Into(&notifyMode, q.NotifyMode)),
	}
	var protection schema.Protection
	if needs.IfReset == DryBegin { // A real worker finds this out when it takes over.
		checks = append(checks, batch.With(&protection, schema.ReadProtection, q))
	}
	if needs.Program != nil {
		checks = append(checks, func(ctx context.Context) error { return needs.Program(pgsession.StepQueries(ctx, conn)) })
	}
	if err := batch.Do(ctx, checks...); err != nil {
		return f, err
	}
	if needs.Audit {
		if err := audit.Check(ctx, conn, true, needs.Archive); err != nil {
			return f, err
		}
	}
	warnAboutSettings(facts, notifyMode, log)
	if protection.IsCopy() {
		log.Warn().Err(protection.Err()).Msg("copy_of_production: a worker would start, and then wait")
	}

	f = Facts{Version: f.Version, Namespace: facts.Namespace, Sequence: ids.Name, Login: facts.Login, Role: facts.Role}
	if f.Namespace == uuid.Nil {
		f.Namespace, err = beginNamespace(ctx, q, needs.IfReset, log)
	}
	return f, err
}

func checkRestored(ctx context.Context, q *eventsdb.Queries) error {
	err := schema.CheckRestored(ctx, q)
	if errors.Is(err, schema.ErrRestoring) {
		return fmt.Errorf("%w: %w", ErrNotMigrated, err)
	}
	return err
}

func checkGrants(ctx context.Context, q *eventsdb.Queries, sequence string, needs Needs) error {
	grants, err := MissingGrants(ctx, q, sequence, needs)
	if err != nil || len(grants) == 0 {
		return err
	}
	return fmt.Errorf("%w: as the owner of the schema, run %s (%s)", audit.ErrPrivileges, strings.Join(grants, "; "), words.GrantsAdvice)
}

// readVersion returns the schema version. It returns an error if the server is too old or a
// standby, or if the schema is missing or too old.
func readVersion(ctx context.Context, q *eventsdb.Queries) (int32, error) {
	var installed schema.Installed
	err := batch.Do(ctx,
		func(ctx context.Context) error { return checkServer(ctx, q) },
		batch.Named("read the schema's version", batch.With(&installed, schema.ReadInstalled, q)),
	)
	if err != nil {
		return 0, err
	}
	return installed.Version, CheckVersion(installed)
}

func checkServer(ctx context.Context, q *eventsdb.Queries) error {
	state, err := q.SchemaThere(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("reach the database: %w", err)
	case state.ServerMajor < schema.OldestServer:
		return schema.CheckServer(state.ServerMajor)
	case state.InRecovery:
		return fmt.Errorf("%w: connect to the primary (with several hosts, add target_session_attrs=read-write)", pgsession.ErrStandby)
	case !state.Versioned:
		return fmt.Errorf("%w: %w", ErrNotMigrated, Unmigrated(state))
	}
	return nil
}

// Unmigrated returns the error that workers and commands report for a database that was never
// migrated.
func Unmigrated(state eventsdb.SchemaThereRow) error {
	if state.Unfinished {
		return schema.ErrUnfinished
	}
	if state.TableThere {
		return fmt.Errorf("database %q has a table events.outbox, but not the rest of the outbox: "+
			"read "+manual.URL+"adopting.md before you run `outbox migrate up` to adopt it. "+
			"A table can be adopted only if it has Outbox's columns and indexes. %s", state.Database, schema.AdoptionWarning)
	}
	return &UnmigratedError{
		Cause:  fmt.Errorf("database %q has no outbox", state.Database),
		Advice: "run `outbox migrate up`, or add `outbox migrate sql` to your own migrations (for goose, with --format goose-new)",
	}
}

// UnmigratedError says that the schema is missing or too old, and which command changes that.
type UnmigratedError struct {
	Cause  error
	Advice string
}

func (e *UnmigratedError) Error() string { return e.Cause.Error() + ": " + e.Advice }

// CheckVersion returns an error if the schema is too old for a worker of this build.
func CheckVersion(installed schema.Installed) error {
	if installed.Version < schema.Latest {
		return fmt.Errorf("%w: it has version %d, this build needs %d; %s",
			ErrNotMigrated, installed.Version, schema.Latest, installed.UpgradeAdvice())
	}
	return nil
}

// IDSequence returns the sequence of events.outbox.id. If the sequence is missing, the result has
// the name under which a repair would create it.
func IDSequence(ctx context.Context, q *eventsdb.Queries) (eventsdb.IDSequenceRow, error) {
	ids, err := q.IDSequence(ctx)
	if errors.Is(err, pgx.ErrNoRows) {
		return eventsdb.IDSequenceRow{Name: schema.IDSequence}, nil
	}
	if err != nil {
		return ids, fmt.Errorf("find the id sequence: %w", err)
	}
	return ids, nil
}

// MissingGrants returns a GRANT statement for each privilege that a worker needs and the current
// role does not have.
func MissingGrants(ctx context.Context, q *eventsdb.Queries, sequence string, needs Needs) ([]string, error) {
	missing, err := q.MissingPrivileges(ctx, eventsdb.MissingPrivilegesParams{Sequence: sequence, Archives: needs.Archive})
	if err != nil {
		return nil, fmt.Errorf("check privileges: %w", err)
	}
	if len(missing) == 0 {
		return nil, nil
	}
	session, err := q.Obstacles(ctx)
	for i, privilege := range missing {
		missing[i] = "GRANT " + privilege + " TO " + pgx.Identifier{session.Role}.Sanitize()
	}
	return missing, err
}

// checkObjects returns an error if the schema is too damaged for a worker, and logs any other
// damage.
func checkObjects(ctx context.Context, conn *pgx.Conn, log zerolog.Logger) error {
	differences, err := schema.Differences(ctx, conn)
	if err != nil {
		return err
	}
	var fatal, others []string
	for _, d := range differences {
		if d.StopsWorkers() {
			fatal = append(fatal, d.String())
		} else {
			others = append(others, d.String())
		}
	}
	if len(fatal) > 0 {
		return fmt.Errorf("%w: %s; run `outbox migrate up`, which repairs it or says how", ErrNotMigrated, strings.Join(fatal, ", "))
	}
	if len(others) > 0 {
		log.Warn().Strs("differences", others).Msg("schema_damaged: run `outbox migrate up`, which repairs it or says how")
	}
	return nil
}

// checkMarks returns an error if marks (the subscribers' bits in events.outbox_mark) may have
// outlived their events. New events that reuse those ids would count as delivered.
func checkMarks(ctx context.Context, q *eventsdb.Queries, sequence string) error {
	faults, err := q.MarkFaults(ctx, sequence)
	if err != nil {
		return fmt.Errorf("compare the subscribers' progress with the events: %w", err)
	}
	if faults.Rewound || faults.Replaced {
		return fmt.Errorf("%w: events.outbox was restored or emptied, so new events could count as delivered; run `outbox migrate up`", ErrNotMigrated)
	}
	return nil
}

// warnAboutSettings logs the settings that concern notifications.
func warnAboutSettings(facts eventsdb.SchemaFactsRow, mode string, log zerolog.Logger) {
	switch {
	case mode == "off", mode == schema.Missing:
		log.Warn().Msg("notify_off: events are found by polling")
	case facts.MaxPreparedTransactions > 0:
		log.Warn().Int32("max_prepared_transactions", facts.MaxPreparedTransactions).
			Msg("two_phase_commit: PREPARE TRANSACTION refuses NOTIFY; if publishers use it, run `outbox migrate notify off`")
	}
}
