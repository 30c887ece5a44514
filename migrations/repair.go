package migrations

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/words"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/schema"
)

// ErrDamaged is returned if a part of the schema is missing or changed, and [Up] cannot repair it.
var ErrDamaged = errors.New("the outbox schema is damaged")

// damagedError says in one line what a person has to do.
type damagedError struct{ problems []error }

func (e *damagedError) Error() string {
	texts := make([]string, len(e.problems))
	for i, p := range e.problems {
		texts[i] = p.Error()
	}
	return ErrDamaged.Error() + ": " + strings.Join(texts, "; ")
}

func (e *damagedError) Unwrap() []error { return append([]error{ErrDamaged}, e.problems...) }

// repairer restores objects of the schema. It loses no event, does not rewrite the table, and
// blocks publishers only for a moment: it builds indexes concurrently and validates constraints
// without a lock.
type repairer struct {
	conn  *pgx.Conn
	tries int // of a statement while the table is locked
	done  func(string)
}

// repair restores what it can, and calls done with a line for each object. [ErrDamaged] names the
// rest.
func repair(ctx context.Context, config *pgx.ConnConfig, tries int, done func(string)) (err error) {
	conn, err := pgx.ConnectConfig(ctx, workConfig(config))
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close(context.WithoutCancel(ctx))) }()
	r := &repairer{conn, tries, done}
	left := map[string]error{} // why a difference is still there
	historyBroken := false
	for {
		differences, err := check(ctx, conn)
		if err != nil {
			return describe(err)
		}
		var problems []error
		for _, d := range differences {
			why, tried := left[d.String()]
			if tried {
				problems = append(problems, fmt.Errorf("%s: %w", d, why))
				continue
			}
			err := leaveToPerson(r.repair(ctx, d))
			if _, ok := errors.AsType[byHand](err); err != nil && !ok {
				return describe(fmt.Errorf("repair %s, which is %s: %w", d.Name(), d.State, err))
			}
			if err == nil {
				done(repaired(d))
				historyBroken = historyBroken || breaksHistory(d)
				err = byHand("it was repaired, and came back")
			}
			left[d.String()] = err
			if d.Want.Kind == schema.KindTable { // its primary key comes before the foreign keys of others
				break
			}
		}
		if historyBroken && len(problems) == len(differences) { // nothing more can be repaired
			err := r.restartHistory(ctx)
			if err != nil && len(problems) == 0 {
				return describe(fmt.Errorf("restart the history of subscriptions: %w", err))
			}
		}
		switch { // a repair can show new differences: a table comes back without its constraints
		case len(differences) == 0 && len(left) > 0:
			return r.lookAtGrants(ctx)
		case len(differences) == 0:
			return nil
		case len(problems) == len(differences):
			return &damagedError{problems}
		}
	}
}

func repaired(d schema.Difference) string { return "repaired " + d.Name() + ", which was " + d.State }

// lookAtGrants names the roles that lost their privileges with the old table. To grant them is the
// owner's decision.
func (r *repairer) lookAtGrants(ctx context.Context) error {
	var roles string
	err := r.conn.QueryRow(ctx, `SELECT COALESCE(string_agg(DISTINCT a.grantee::regrole::text, ', '), '')
		FROM pg_catalog.pg_class c, aclexplode(c.relacl) a
		WHERE c.oid IN ('events.outbox_delivery'::regclass, 'events.outbox_owed'::regclass, to_regclass('`+schema.IDSequence+`')) AND a.grantee <> 0
		  AND NOT has_any_column_privilege(a.grantee, 'events.outbox', 'SELECT, INSERT')`).Scan(&roles)
	if err != nil {
		return fmt.Errorf("look at the grants: %w", err)
	}
	if roles != "" {
		r.done("not repaired: the grants on events.outbox, which are gone for " + roles + "; see docs/roles.md")
	}
	return nil
}

// byHand says what a person has to do about an object, or why PostgreSQL refused the repair.
type byHand string

func (e byHand) Error() string { return string(e) }

// leaveToPerson turns an error that concerns one object into [byHand], so that the others are still
// repaired.
func leaveToPerson(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pg.SeverityUnlocalized != "ERROR" || isLocked(err) || pg.Code == notPrivileged {
		return err
	}
	return byHand(strings.TrimSpace(pg.Message + " " + pg.Detail))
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
		return byHand("ALTER TABLE events." + want.Relation + " SET LOGGED, which writes it anew while publishers wait")
	case schema.KindIdentity: // which the readers of the publication depend on
		return byHand("take the table out of its publication, or ALTER TABLE events." + want.Relation + " REPLICA IDENTITY DEFAULT")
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
	case schema.KindNotNull: // a valid check spares it a scan of the table under lock
		check := quoted("outbox_" + want.Name + "_required")
		return r.run(ctx,
			alter+"DROP CONSTRAINT IF EXISTS "+check+", ADD CONSTRAINT "+check+" CHECK ("+name+" IS NOT NULL) NOT VALID",
			alter+"VALIDATE CONSTRAINT "+check,
			alter+"ALTER "+name+" SET NOT NULL; "+alter+"DROP CONSTRAINT "+check)
	case schema.KindDefault:
		return r.run(ctx, alter+"ALTER "+name+" SET DEFAULT "+want.Definition)
	case schema.KindStatistics: // ANALYZE may have gathered users' data meanwhile
		return r.run(ctx, "SELECT events.outbox_drop_statistics('events."+want.Relation+"'); "+
			alter+"ALTER "+name+" SET STATISTICS "+want.Definition)
	case schema.KindAutovacuum:
		return r.run(ctx, alter+"SET ("+want.Definition+")")
	case schema.KindFunction:
		return r.createFunction(ctx, want)
	case schema.KindExecute:
		return r.restrictFunction(ctx, want)
	case schema.KindTrigger: // which enables it too
		if strings.Contains(want.Definition, "outbox_clear_marks()") {
			if err := r.repairMarks(ctx); err != nil {
				return err
			}
		}
		if strings.HasPrefix(want.Definition, "CREATE CONSTRAINT ") { // such a trigger cannot be replaced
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
	return byHand("change it back, then migrate again")
}

// lockTable comes before other locks, as in a worker, because the two could deadlock otherwise.
const lockTable = "LOCK TABLE events.outbox IN SHARE ROW EXCLUSIVE MODE;"

// createForeignKey runs the statements that add and validate a table's reference to its events.
func (r *repairer) createForeignKey(ctx context.Context, table, add, validate string) error {
	if err := r.rescueOwed(ctx); err != nil { // before any table forgets them
		return err
	}
	if table == "outbox_owed" { // its key is the only sign that events.outbox was replaced
		if err := r.repairMarks(ctx); err != nil {
			return err
		}
	}
	if err := r.run(ctx, lockTable+add); err != nil {
		return err
	}
	if err := r.forgetOrphans(ctx, table); err != nil {
		return err
	}
	return r.run(ctx, validate)
}

// beginNamespace replaces a lost namespace, unless that would change the public id of an event.
func (r *repairer) beginNamespace(ctx context.Context) error {
	err := r.transact(ctx, func(tx pgx.Tx) error {
		made, err := eventsdb.New(tx).BeginNamespace(ctx)
		if err == nil && made == 0 {
			return byHand("restore events.outbox_meta from a backup; without one, give all events other public ids: " +
				"INSERT INTO events.outbox_meta (adopted) VALUES (true), and restart the workers")
		}
		return err
	})
	if err == nil {
		r.done("began a new namespace, because there are no events; restart running workers; " +
			"if you restore events later, replace the row of events.outbox_meta too, or their public ids change")
	}
	return err
}

// createTable makes a table with its columns. The next rounds add the rest.
func (r *repairer) createTable(ctx context.Context, d schema.Difference) error {
	if d.State != schema.Missing || d.Want.Name == "outbox" {
		return byHand("rename it back or restore it, then migrate again")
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
			switch of := o.Relation == column.Relation && o.Name == column.Name; {
			case of && o.Kind == schema.KindNotNull:
				text += " NOT NULL"
			case of && o.Kind == schema.KindDefault:
				text += " DEFAULT " + o.Definition
			}
		}
		columns = append(columns, text)
	}
	return r.run(ctx, "CREATE TABLE events."+quoted(d.Want.Name)+" ("+strings.Join(columns, ", ")+")")
}

// createFunction makes a function. Functions that depend on the mode of NOTIFY are made for the
// default, and then set to the mode of the others.
func (r *repairer) createFunction(ctx context.Context, want schema.Object) error {
	if err := r.defineFunction(ctx, want); err != nil || !strings.HasPrefix(want.Name, "outbox_notify") {
		return err
	}
	var whole bool
	err := r.conn.QueryRow(ctx, `SELECT to_regprocedure('events.outbox_notify()') IS NOT NULL AND to_regprocedure('events.outbox_notify_mode()') IS NOT NULL
		AND to_regprocedure('events.outbox_set_notify(text)') IS NOT NULL`).Scan(&whole)
	if err != nil || !whole {
		return err
	}
	return r.run(ctx, "SELECT events.outbox_set_notify(events.outbox_notify_mode())")
}

// repairSequence gives events.outbox.id a sequence that it owns and that is not behind the events.
func (r *repairer) repairSequence(ctx context.Context) error {
	sequence, err := eventsdb.New(r.conn).IDSequence(ctx)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return fmt.Errorf("look for the sequence: %w", err)
	}
	// Before the lock: without a primary key it reads the whole table.
	var highest int64
	if err := r.conn.QueryRow(ctx, highestID).Scan(&highest); err != nil {
		return fmt.Errorf("look for the highest id: %w", err)
	}
	steps := lockTable // no event is inserted meanwhile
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
	return r.run(ctx, steps+eventsdb.ForgetCheckpoints) // new events may have got old ids meanwhile
}

// createIndex builds an index concurrently and returns its name. The name gets a number if an index
// of an old table has it.
func (r *repairer) createIndex(ctx context.Context, relation, name, definition string) (string, error) {
	if left, err := r.leftIndex(ctx, relation, definition); left != "" || err != nil {
		return left, err
	}
	create := "CREATE INDEX CONCURRENTLY "
	using := definition
	if rest, unique := strings.CutPrefix(definition, "UNIQUE "); unique {
		create = "CREATE UNIQUE INDEX CONCURRENTLY "
		using = rest
	}
	for n := 0; ; n++ {
		free := name
		if n > 0 {
			free += strconv.Itoa(n)
		}
		_, err := r.conn.Exec(ctx, create+quoted(free)+" ON events."+quoted(relation)+" USING "+using)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == duplicateTable {
			continue
		}
		if err != nil && !r.conn.IsClosed() {
			_, err2 := r.leftIndex(ctx, relation, definition) // an invalid index can refuse events
			err = errors.Join(err, err2)
		}
		return free, err
	}
}

// leftIndex looks for the indexes of an interrupted attempt. It returns a valid one, and drops
// invalid ones.
func (r *repairer) leftIndex(ctx context.Context, relation, definition string) (valid string, err error) {
	actual, _, err := schema.Read(ctx, r.conn, []string{relation})
	if err != nil {
		return "", err
	}
	for _, o := range actual {
		switch equal := o.Kind == schema.KindIndex && o.Relation == relation && o.Definition == definition; {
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

// run runs each of its arguments, which can be several statements, in a transaction.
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

// transact calls do in a transaction, and again while the table is locked. A statement fails if a
// policy could hide rows from it: the repair would take those for gone.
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
		letOthersPass(ctx)
	}
}

func quoted(name string) string { return pgx.Identifier{name}.Sanitize() }
