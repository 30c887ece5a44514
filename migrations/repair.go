package migrations

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/schema"
)

// ErrDamaged is returned if a part of the schema is missing or changed, and [Up] cannot repair it.
var ErrDamaged = errors.New("the outbox schema is damaged")

// damagedError lists, on one line, the problems that an operator must fix manually.
type damagedError struct{ problems []error }

func (e *damagedError) Error() string {
	texts := make([]string, len(e.problems))
	for i, p := range e.problems {
		texts[i] = p.Error()
	}
	return ErrDamaged.Error() + ": " + strings.Join(texts, "; ")
}

func (e *damagedError) Unwrap() []error { return append([]error{ErrDamaged}, e.problems...) }

// repairer restores missing or changed schema objects. Typical causes are a partial restore, or a
// table swap, in which an administrator replaces events.outbox with a copy.
//
// A repair loses no event, never rewrites the table, and blocks publishers only briefly. It builds
// indexes concurrently, and validates constraints without blocking writes.
type repairer struct {
	conn  *pgx.Conn
	tries int          // the maximum number of attempts while the table is locked
	done  func(string) // receives progress messages
}

// repair fixes every difference that it can, and calls done with a line for each. It returns
// [ErrDamaged] with the remaining ones.
//
// It works in rounds, because one repair can reveal further differences. For example, a table is
// recreated without its constraints.
func repair(ctx context.Context, conn *pgx.Conn, tries int, done func(string)) error {
	r := &repairer{conn: conn, tries: tries, done: done}
	// attempted maps each difference that has been tried to the error to report if it persists.
	attempted := map[string]error{}
	historyBroken := false
	for {
		differences, err := findDifferences(ctx, conn)
		if err != nil {
			return withAdvice(err)
		}

		var problems []error
		for _, d := range differences {
			reason, tried := attempted[d.String()]
			if tried {
				problems = append(problems, fmt.Errorf("%s: %w", d, reason))
				continue
			}
			err := asManualRepair(r.repair(ctx, d))
			if _, ok := errors.AsType[manualRepairError](err); err != nil && !ok {
				return withAdvice(fmt.Errorf("repair %s, which is %s: %w", d.Name(), d.State, err))
			}
			if err == nil {
				done(repairedMessage(d))
				historyBroken = historyBroken || breaksHistory(d)
				err = manualRepairError("it was repaired, but the difference reappeared")
			}
			attempted[d.String()] = err
			if d.Want.Kind == schema.KindTable {
				// Start a new round, to add its primary key before other tables' foreign keys.
				break
			}
		}

		if historyBroken && len(problems) == len(differences) { // Nothing more can be repaired.
			err := r.restartHistory(ctx)
			if err != nil && len(problems) == 0 {
				return withAdvice(fmt.Errorf("restart the history of subscriptions: %w", err))
			}
		}
		switch {
		case len(differences) == 0 && len(attempted) > 0:
			return r.reportLostGrants(ctx)
		case len(differences) == 0:
			return nil
		case len(problems) == len(differences):
			return &damagedError{problems}
		}
	}
}

func repairedMessage(d schema.Difference) string {
	return "repaired " + d.Name() + ", which was " + d.State
}

// reportLostGrants reports the roles that lost their privileges when events.outbox was replaced. It
// does not grant them again, because that is the schema owner's decision.
func (r *repairer) reportLostGrants(ctx context.Context) error {
	var roles string
	err := r.conn.QueryRow(ctx, `SELECT COALESCE(string_agg(DISTINCT a.grantee::regrole::text, ', '), '')
		FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
		WHERE c.oid IN ('events.outbox_owed'::regclass, to_regclass('`+schema.IDSequence+`'),
		                pg_get_serial_sequence('events.outbox', 'id')::regclass)
		  AND a.grantee <> 0
		  AND NOT has_any_column_privilege(a.grantee, 'events.outbox', 'SELECT, INSERT')`).Scan(&roles)
	if err != nil {
		return fmt.Errorf("check the grants: %w", err)
	}
	if roles != "" {
		r.done("not repaired: the grants on events.outbox, which are gone for " + roles + "; " + words.GrantsAdvice)
	}
	return nil
}

// manualRepairError means that an operator must repair an object. Its text gives instructions, or
// the reason why PostgreSQL rejected the repair.
type manualRepairError string

func (e manualRepairError) Error() string { return string(e) }

// asManualRepair converts a server error that affects only one object to a [manualRepairError], so
// that the other objects are still repaired.
func asManualRepair(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pg.SeverityUnlocalized != "ERROR" || isLocked(err) || pg.Code == errtext.InsufficientPrivilege {
		return err
	}
	return manualRepairError(strings.TrimSpace(pg.Message + " " + pg.Detail))
}

// repair restores one object.
func (r *repairer) repair(ctx context.Context, d schema.Difference) error {
	want := d.Want
	name := quoted(want.Name)
	alter := "ALTER TABLE events." + quoted(want.Relation) + " "
	switch want.Kind {
	case schema.KindTable:
		return r.createTable(ctx, d)
	case schema.KindLogging:
		return manualRepairError("ALTER TABLE events." + want.Relation + " SET LOGGED, which rewrites the table while publishers wait")
	case schema.KindIdentity:
		// The publication's consumers depend on this setting, so the operator must decide.
		return manualRepairError("take the table out of its publication, or ALTER TABLE events." + want.Relation + " REPLICA IDENTITY DEFAULT")
	case schema.KindNamespace:
		return r.beginNamespace(ctx)
	case schema.KindReceipt:
		return r.transact(ctx, func(tx pgx.Tx) error {
			_, err := eventsdb.New(tx).ForgetStaleReceipts(ctx, math.MaxInt64)
			return err
		})
	case schema.KindSubscribers:
		return r.run(ctx, eventsdb.RestoreSubscribers)
	case schema.KindGroups:
		return r.run(ctx, eventsdb.RestoreGroups)
	case schema.KindMark:
		return r.repairMarks(ctx)
	case schema.KindSequence:
		return r.repairSequence(ctx)
	case schema.KindNotNull:
		// A validated CHECK lets SET NOT NULL skip its table scan under an exclusive lock.
		check := quoted("outbox_" + want.Name + "_required")
		return r.run(ctx,
			alter+"DROP CONSTRAINT IF EXISTS "+check+", ADD CONSTRAINT "+check+" CHECK ("+name+" IS NOT NULL) NOT VALID",
			alter+"VALIDATE CONSTRAINT "+check,
			alter+"ALTER "+name+" SET NOT NULL; "+alter+"DROP CONSTRAINT "+check)
	case schema.KindDefault:
		return r.run(ctx, alter+"ALTER "+name+" SET DEFAULT "+want.Definition)
	case schema.KindStatistics:
		// ANALYZE may already have copied user data into the statistics, so drop those first.
		return r.run(ctx, "SELECT events.outbox_drop_statistics('events."+want.Relation+"'); "+
			alter+"ALTER "+name+" SET STATISTICS "+want.Definition)
	case schema.KindAutovacuum:
		return r.run(ctx, alter+"SET ("+want.Definition+")")
	case schema.KindFunction:
		// PostgreSQL lets PUBLIC execute every new function, so a SECURITY DEFINER function must
		// lose that privilege in the same transaction. Its body can name a function that is still
		// missing.
		return r.restrictAfter(ctx, "SET LOCAL check_function_bodies = off; "+want.Definition, want.Name)
	case schema.KindExecute:
		// Restoring a dump without its privileges lets PUBLIC execute every function.
		return r.restrictAfter(ctx, "", want.Name)
	case schema.KindView:
		return r.run(ctx, "CREATE VIEW events."+name+" WITH (security_invoker = true) AS "+want.Definition)
	case schema.KindTrigger:
		// Recreating a trigger also enables it.
		if strings.Contains(want.Definition, "outbox_clear_marks()") {
			if err := r.repairMarks(ctx); err != nil {
				return err
			}
		}
		if strings.HasPrefix(want.Definition, "CREATE CONSTRAINT ") {
			// Constraint triggers do not support OR REPLACE.
			return r.run(ctx, "DROP TRIGGER IF EXISTS "+name+" ON events."+quoted(want.Relation)+"; "+want.Definition)
		}
		return r.run(ctx, strings.Replace(want.Definition, "CREATE ", "CREATE OR REPLACE ", 1))
	case schema.KindPrimaryKey:
		index, err := r.createIndex(ctx, want.Relation, want.Name, strings.Replace(want.Definition, "PRIMARY KEY", "UNIQUE btree", 1))
		if err != nil {
			return err
		}
		return r.run(ctx, alter+"ADD PRIMARY KEY USING INDEX "+quoted(index))
	case schema.KindCheck, schema.KindForeignKey:
		if d.Found != nil {
			alter += "DROP CONSTRAINT " + quoted(d.Found.Name) + ", "
		}
		add := alter + "ADD CONSTRAINT " + name + " " + want.Definition + " NOT VALID"
		validate := "ALTER TABLE events." + quoted(want.Relation) + " VALIDATE CONSTRAINT " + name
		if want.Kind == schema.KindCheck {
			return r.run(ctx, add, validate)
		}
		return r.createForeignKey(ctx, want.Relation, add, validate)
	case schema.KindIndex:
		_, err := r.createIndex(ctx, want.Relation, want.Name, want.Definition)
		return err
	}
	return manualRepairError("change it back, then migrate again")
}

// lockTable locks events.outbox. Run it before locking other tables: workers use that order too, so
// the two cannot deadlock.
const lockTable = "LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;"

// createForeignKey restores a foreign key of table. It runs the add statement, resolves the rows
// that violate the key, and then runs the validate statement.
func (r *repairer) createForeignKey(ctx context.Context, table, add, validate string) error {
	// Restore events first, or the rows that refer to them would be deleted as orphans.
	if err := r.restoreUndelivered(ctx); err != nil {
		return err
	}
	// This table's foreign key is the only evidence that events.outbox was replaced.
	if table == "outbox_owed" {
		if err := r.repairMarks(ctx); err != nil {
			return err
		}
	}
	if err := r.run(ctx, lockTable+add); err != nil {
		return err
	}
	if err := r.repairOrphans(ctx, table); err != nil {
		return err
	}
	return r.run(ctx, validate)
}

// beginNamespace generates a new namespace, the UUID from which public ids are derived, to replace
// a lost one. It warns if that changes the public id of an event.
func (r *repairer) beginNamespace(ctx context.Context) error {
	var changesIDs bool
	err := r.transact(ctx, func(tx pgx.Tx) error {
		q := eventsdb.New(tx)
		if _, err := q.BeginNamespace(ctx); err != nil {
			return err
		}
		added, err := q.AddNamespace(ctx, eventsdb.AddNamespaceParams{Namespace: uuid.New()})
		changesIDs = added > 0
		return err
	})
	switch {
	case err != nil:
		return err
	case changesIDs:
		warn(ctx, "events.outbox_meta was empty, so the existing events have new public ids, and receivers cannot recognise their repeats; "+
			"in production, replace its row with that of a backup")
	default:
		r.done("began a new namespace; if you restore events later, replace the row of events.outbox_meta too, or their public ids change")
	}
	return nil
}

// createTable recreates a missing table with only its columns. Later rounds of the repair add its
// constraints, indexes and triggers.
func (r *repairer) createTable(ctx context.Context, d schema.Difference) error {
	if d.State != schema.Missing || d.Want.Name == "outbox" {
		return manualRepairError("rename it back or restore it, then migrate again")
	}
	expected, err := schema.Expected()
	if err != nil {
		return err
	}
	var columns []string
	for _, column := range expected.Objects {
		if column.Kind != schema.KindColumn || column.Relation != d.Want.Name {
			continue
		}
		text := quoted(column.Name) + " " + column.Definition
		for _, o := range expected.Objects {
			if o.Relation != column.Relation || o.Name != column.Name {
				continue
			}
			switch o.Kind {
			case schema.KindNotNull:
				text += " NOT NULL"
			case schema.KindDefault:
				text += " DEFAULT " + o.Definition
			}
		}
		columns = append(columns, text)
	}
	table := "TABLE events." + quoted(d.Want.Name)
	statement := "CREATE " + table + " (" + strings.Join(columns, ", ") + ")"
	hasKey := false
	for _, o := range expected.Objects {
		switch {
		case o.Relation != d.Want.Name:
		case o.Kind == schema.KindPrimaryKey:
			hasKey = true
		case o.Kind == schema.KindLogging && o.Definition == "off":
			statement += "; ALTER " + table + " SET UNLOGGED"
		}
	}
	if !hasKey { // A publication would otherwise refuse its deletes.
		statement += "; ALTER " + table + " REPLICA IDENTITY FULL"
	}
	return r.run(ctx, statement)
}

// repairSequence ensures that events.outbox.id uses and owns a sequence, and that the sequence is
// not behind the existing ids.
func (r *repairer) repairSequence(ctx context.Context) error {
	sequence, err := eventsdb.New(r.conn).IDSequence(ctx)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("find the sequence: %w", err)
	}
	// Read the highest id before locking, because without a primary key it scans the whole table.
	var highest int64
	if err := r.conn.QueryRow(ctx, highestID).Scan(&highest); err != nil {
		return fmt.Errorf("read the highest id: %w", err)
	}

	steps := lockTable // The lock blocks concurrent inserts.
	name := sequence.Name
	if name == "" {
		name = schema.IDSequence
		steps += "CREATE SEQUENCE " + name + ";"
	}
	literal := words.SQLLiteral(name)
	if !sequence.Drawn {
		steps = strings.Replace(steps, "SHARE ROW", "ACCESS", 1)
		steps += "ALTER TABLE events.outbox ALTER id SET DEFAULT nextval(" + literal + ");"
	}
	if !sequence.Owned {
		steps += "ALTER SEQUENCE " + name + " OWNED BY events.outbox.id;"
	}
	steps += fmt.Sprintf("SELECT setval(%s, %d) FROM %s WHERE %s < %[2]d;", literal, highest, name, lastValue)
	// Reset the subscribers' saved read positions, because new events may have reused old ids.
	return r.run(ctx, steps+eventsdb.ForgetCheckpoints)
}

// createIndex builds an index concurrently, and returns its name. If name is taken, as by an index
// of a former table, it appends a number.
func (r *repairer) createIndex(ctx context.Context, relation, name, definition string) (string, error) {
	existing, err := r.cleanUpIndexes(ctx, relation, definition)
	if existing != "" || err != nil {
		return existing, err
	}

	create := "CREATE INDEX CONCURRENTLY "
	using := definition
	if rest, unique := strings.CutPrefix(definition, "UNIQUE "); unique {
		create = "CREATE UNIQUE INDEX CONCURRENTLY "
		using = rest
	}
	for n := 0; ; n++ {
		candidate := name
		if n > 0 {
			candidate += strconv.Itoa(n)
		}
		_, err := r.conn.Exec(ctx, create+quoted(candidate)+" ON events."+quoted(relation)+" USING "+using)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == errtext.DuplicateTable {
			continue
		}
		if err != nil && !r.conn.IsClosed() {
			// A failed build leaves an invalid index, which can still reject inserts.
			_, cleanupErr := r.cleanUpIndexes(ctx, relation, definition)
			err = errors.Join(err, cleanupErr)
		}
		return candidate, err
	}
}

// cleanUpIndexes handles the indexes with this definition that an interrupted repair left behind.
// It drops the invalid ones, and returns the name of a valid one or "".
func (r *repairer) cleanUpIndexes(ctx context.Context, relation, definition string) (valid string, err error) {
	actual, _, err := schema.Read(ctx, r.conn, []string{relation})
	if err != nil {
		return "", err
	}
	for _, o := range actual {
		equal := o.Kind == schema.KindIndex && o.Relation == relation && o.Definition == definition
		switch {
		case equal && o.Valid:
			valid = o.Name
		case equal:
			if _, err := r.conn.Exec(ctx, "DROP INDEX CONCURRENTLY events."+quoted(o.Name)); err != nil {
				return "", err
			}
		}
	}
	return valid, nil
}

// run executes each argument in its own transaction. An argument may contain several statements.
func (r *repairer) run(ctx context.Context, transactions ...string) error {
	for _, statements := range transactions {
		err := r.transact(ctx, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, statements)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// transact calls do in a transaction, and retries while the table is locked. With row_security off,
// a statement fails if a policy would hide rows. Otherwise the repair would treat them as deleted.
func (r *repairer) transact(ctx context.Context, do func(pgx.Tx) error) error {
	for try := 1; ; try++ {
		err := pgsession.Within(ctx, r.conn, pgsession.Writing, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "SET LOCAL lock_timeout = '1s'; SET LOCAL row_security = off"); err != nil {
				return err
			}
			return do(tx)
		})
		if try == r.tries || !isLocked(err) {
			return err
		}
		_ = pause.For(ctx, lockRetryDelay) // The next attempt fails if ctx has ended.
	}
}

func quoted(name string) string { return pgx.Identifier{name}.Sanitize() }
