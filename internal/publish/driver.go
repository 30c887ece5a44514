package publish

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// Query runs a statement that returns one row, with any driver.
type Query func(ctx context.Context, sql string, args ...any) pgx.Row

// Querier is a pgx pool, connection or transaction.
type Querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// SQLQuerier is a database/sql pool, connection or transaction.
type SQLQuerier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// OnPGX adapts db to a [Query].
func OnPGX(db Querier) Query {
	return func(ctx context.Context, sql string, args ...any) pgx.Row { return db.QueryRow(ctx, sql, args...) }
}

// OnSQL adapts db to a [Query].
func OnSQL(db SQLQuerier) Query {
	return func(ctx context.Context, sql string, args ...any) pgx.Row {
		return db.QueryRowContext(ctx, sql, args...)
	}
}

// Explain wraps a database error with the name of the operation, and adds advice for common setup
// mistakes. privileges names the privileges that the operation needs. The text quotes no value
// of an event.
func Explain(operation, privileges string, err error) error {
	err = errtext.WithoutValues(err)
	switch errtext.SQLState(err) {
	case errtext.UndefinedTable, errtext.InvalidSchemaName:
		return fmt.Errorf("%s: the outbox is not in this database (run `outbox migrate up`): %w", operation, err)
	case errtext.UndefinedFunction:
		return fmt.Errorf("%s: the outbox's schema may be too old (run `outbox migrate up`): %w", operation, err)
	case errtext.InsufficientPrivilege:
		return fmt.Errorf("%s: the role lacks a privilege (it needs %s): %w", operation, privileges, err)
	}
	if argumentsDropped(err) {
		return fmt.Errorf("%s: the arguments did not reach the driver (with bun, pass tx.Tx or db.DB): %w", operation, err)
	}
	return fmt.Errorf("%s: %w", operation, err)
}

// argumentsDropped reports whether a statement was sent without its arguments. The bun ORM drops
// them, because it recognises only ? as a placeholder. pgx detects this on the client, with an
// error that only its text identifies.
func argumentsDropped(err error) bool {
	return errtext.SQLState(err) == errtext.UndefinedParameter || strings.HasSuffix(err.Error(), " arguments, got 0")
}

// Array builds a PostgreSQL text[] literal. A literal works with every driver, whereas database/sql
// has no array type, and pgx and lib/pq each have their own.
type Array struct{ text strings.Builder }

var arrayQuoter = strings.NewReplacer(`"`, `\"`, `\`, `\\`)

// Add appends an element; nil is NULL.
func (a *Array) Add(element *string) {
	separator := ","
	if a.text.Len() == 0 {
		separator = "{"
	}
	a.text.WriteString(separator)
	if element == nil {
		a.text.WriteString("NULL")
		return
	}
	a.text.WriteByte('"')
	_, _ = arrayQuoter.WriteString(&a.text, *element) // a Builder never fails
	a.text.WriteByte('"')
}

// String returns the literal. The array must have at least one element.
func (a *Array) String() string { return a.text.String() + "}" }

// Multibyte reports whether text contains a multibyte character. Only such text needs converting,
// because ASCII is the same in every database encoding.
func Multibyte(text string) bool { return utf8.RuneCountInString(text) != len(text) }
