package db_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/pg/eventsdb"
)

// explainer is an eventsdb.DBTX that records the EXPLAIN ANALYZE of each query instead of returning
// its rows. Like pgx, it prepares each query once, so that PostgreSQL caches plans in the same way.
type explainer struct {
	conn *pgx.Conn
	tune func(context.Context, *eventsdb.Queries) error // optional set-up of each transaction
	last plan
}

// errExplained is returned to the generated code in place of a result.
var errExplained = errors.New("explained")

// explain runs one generated query and returns its plan.
func (e *explainer) explain(t *testing.T, query func(*eventsdb.Queries) error) plan {
	t.Helper()
	if err := query(eventsdb.New(e)); !errors.Is(err, errExplained) {
		t.Fatalf("explain: %v", err)
	}
	return e.last
}

func (e *explainer) run(ctx context.Context, sql string, args []any) error {
	name := strings.Fields(sql)[2] // -- name: X
	if _, err := e.conn.Prepare(ctx, name, sql); err != nil {
		return err
	}
	literals := make([]string, len(args))
	for i, arg := range args {
		literals[i] = literal(arg)
	}
	tx, err := e.conn.Begin(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(ctx) }()
	if e.tune != nil {
		if err := e.tune(ctx, eventsdb.New(tx)); err != nil {
			return err
		}
	}
	var text []byte
	statement := fmt.Sprintf("EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) EXECUTE %q", name)
	if len(literals) > 0 {
		statement += " (" + strings.Join(literals, ", ") + ")"
	}
	if err := tx.QueryRow(ctx, statement, pgx.QueryExecModeSimpleProtocol).Scan(&text); err != nil {
		return err
	}
	var plans []struct{ Plan node }
	if err := json.Unmarshal(text, &plans); err != nil {
		return err
	}
	e.last = plan{name, plans[0].Plan}
	return errExplained
}

func (e *explainer) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	return pgconn.CommandTag{}, e.run(ctx, sql, args)
}

func (e *explainer) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return nil, e.run(ctx, sql, args)
}

func (e *explainer) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return explainedRow{e.run(ctx, sql, args)}
}

type explainedRow struct{ err error }

func (r explainedRow) Scan(...any) error { return r.err }

// literal formats an argument for EXECUTE. A quoted literal takes on the type of its parameter.
func literal(arg any) string {
	switch arg := arg.(type) {
	case pgtype.Timestamptz:
		if arg.InfinityModifier == pgtype.NegativeInfinity {
			return "'-infinity'"
		}
		if !arg.Valid {
			return "NULL"
		}
		return "'" + arg.Time.Format("2006-01-02 15:04:05.999999Z07:00") + "'"
	case []int64:
		return array(arg)
	case []int32:
		return array(arg)
	case []byte:
		return fmt.Sprintf(`'\x%x'`, arg)
	case []pgtype.Timestamptz:
		times := make([]string, len(arg))
		for i, at := range arg {
			times[i] = strings.Trim(literal(at), "'")
		}
		return array(times)
	case []bool:
		return array(arg)
	case []string:
		return array(arg)
	case []uuid.UUID:
		return array(arg)
	case uuid.NullUUID:
		if !arg.Valid {
			return "NULL"
		}
		return "'" + arg.UUID.String() + "'"
	case *string:
		if arg == nil {
			return "NULL"
		}
		return "'" + *arg + "'"
	case *int64:
		if arg == nil {
			return "NULL"
		}
		return fmt.Sprint(*arg)
	}
	return fmt.Sprintf("'%v'", arg)
}

func array[T any](list []T) string {
	elements := make([]string, len(list))
	for i, v := range list {
		elements[i] = strconv.Quote(fmt.Sprint(v))
	}
	return "'{" + strings.Join(elements, ",") + "}'"
}

// plan is the output of EXPLAIN ANALYZE for one execution.
type plan struct {
	query string // the name in db/queries
	root  node
}

// String draws the tree, one node a line.
func (p plan) String() string {
	var text strings.Builder
	p.root.draw(&text, "  ")
	return text.String()
}

type node struct {
	Type     string  `json:"Node Type"`
	Role     string  `json:"Parent Relationship"`
	Relation string  `json:"Relation Name"`
	Index    string  `json:"Index Name"`
	Rows     float64 `json:"Actual Rows"` // the mean per loop, fractional since PostgreSQL 18
	Removed  float64 `json:"Rows Removed by Filter"`
	Loops    int     `json:"Actual Loops"`
	Hit      int     `json:"Shared Hit Blocks"`
	Read     int     `json:"Shared Read Blocks"`
	Plans    []node
}

// indexes returns the sorted names of the indexes that were read. A sequential scan is listed as
// "all of TABLE".
func (p plan) indexes() []string {
	var list []string
	p.root.walk(func(n node) {
		switch {
		case n.Loops == 0: // never executed
		case n.Relation == "pg_database": // its size, and so its plan, depend on the other tests
		case n.Index != "":
			list = append(list, n.Index)
		case n.Type == "Seq Scan":
			list = append(list, "all of "+n.Relation)
		}
	})
	slices.Sort(list)
	return slices.Compact(list)
}

// buffers counts the pages that were read to find rows. For a statement that writes, it adds up the
// scans. The root would include the written pages, and omit a writing CTE that nothing reads.
func (p plan) buffers() int {
	var writes bool
	p.root.walk(func(n node) { writes = writes || n.Type == "ModifyTable" })
	if writes {
		return p.root.scanned()
	}
	return p.root.Hit + p.root.Read
}

// scanned counts the pages of the scans of tables and functions at or below n.
func (n node) scanned() (pages int) {
	if n.Type == "Function Scan" || n.Relation != "" && n.Type != "ModifyTable" {
		return n.Hit + n.Read
	}
	for _, child := range n.Plans {
		pages += child.scanned()
	}
	return pages
}

// written returns the number of rows that the main statement has inserted, updated or deleted.
func (p plan) written() int {
	if p.root.Type != "ModifyTable" {
		return 0
	}
	input := slices.IndexFunc(p.root.Plans, func(n node) bool { return n.Role == "Outer" })
	return int(p.root.Plans[input].Rows)
}

func (n node) draw(text *strings.Builder, indent string) {
	fmt.Fprintf(text, "%s%s %s %s rows=%g loops=%d pages=%d\n", indent, n.Type, n.Relation, n.Index, n.Rows, n.Loops, n.Hit+n.Read)
	for _, child := range n.Plans {
		child.draw(text, indent+"  ")
	}
}

func (n node) walk(visit func(node)) {
	visit(n)
	for _, child := range n.Plans {
		child.walk(visit)
	}
}
