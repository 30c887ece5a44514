// Package insert has what every insert into events.outbox needs: checks of what PostgreSQL can
// store, and parameters that every driver sends alike.
package insert

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/errtext"
)

// maxTypeBytes is the longest aggregate type and event type. Both are indexed, and a row of a btree
// index holds at most 2,704 bytes (PostgreSQL manual, "B-Tree Indexes").
const maxTypeBytes = 2048

// Query runs a statement that returns one row, with any driver.
type Query func(ctx context.Context, sql string, args ...any) Row

// Row is the row that a [Query] returns.
type Row interface{ Scan(dest ...any) error }

// OnPGX runs statements by pgx.
func OnPGX(db interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
},
) Query {
	return func(ctx context.Context, sql string, args ...any) Row { return db.QueryRow(ctx, sql, args...) }
}

// OnSQL runs statements by database/sql.
func OnSQL(db interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
},
) Query {
	return func(ctx context.Context, sql string, args ...any) Row { return db.QueryRowContext(ctx, sql, args...) }
}

// CheckType reports why a text cannot be an aggregate type or an event type.
func CheckType(s string) error {
	if s == "" {
		return errors.New("is empty")
	}
	if len(s) > maxTypeBytes {
		return fmt.Errorf("has %d bytes, more than %d", len(s), maxTypeBytes)
	}
	return CheckText(s)
}

// CheckText reports what PostgreSQL cannot store as text.
func CheckText(s string) error {
	if strings.IndexByte(s, 0) >= 0 {
		return errors.New("contains NUL")
	}
	if !utf8.ValidString(s) {
		return errors.New("is not valid UTF-8")
	}
	return nil
}

// Timestamp returns t as text for the database, or nil for the zero time.
func Timestamp(t time.Time) (*string, error) {
	if t.IsZero() {
		return nil, nil
	}
	t = t.UTC()
	if year := t.Year(); year < 1 || year > 9999 {
		return nil, fmt.Errorf("is in the year %d, outside 1 to 9999", year)
	}
	// The format cuts off nanoseconds, which the database would round.
	text := t.Format("2006-01-02T15:04:05.000000Z")
	return &text, nil
}

// Explain wraps an error of the database, and says what to do if the set-up is incomplete.
func Explain(what, needs string, err error) error {
	switch errtext.SQLState(err) {
	case "42P01", "3F000": // undefined_table, invalid_schema_name
		return fmt.Errorf("%s: the outbox is not in this database (run `outbox migrate up`): %w", what, err)
	case "42501": // insufficient_privilege
		return fmt.Errorf("%s: the role lacks a privilege (it needs %s): %w", what, needs, err)
	}
	if argumentsDropped(err) {
		return fmt.Errorf("%s: the arguments did not reach the driver (with bun, pass tx.Tx or db.DB): %w", what, err)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// argumentsDropped reports whether a statement was sent without its arguments. bun does that: it
// knows only ? as a placeholder. pgx notices it before the server does, in an error without a type.
func argumentsDropped(err error) bool {
	const undefinedParameter = "42P02"
	return errtext.SQLState(err) == undefinedParameter || strings.HasSuffix(err.Error(), " arguments, got 0")
}

// Array builds the text form of a PostgreSQL text[]. database/sql has no arrays, and pgx and lib/pq
// have different ones.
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

// String returns the array. It needs at least one element.
func (a *Array) String() string { return a.text.String() + "}" }

// Multibyte reports whether text has a character of several bytes. ASCII is the same in every
// encoding of a database, so only such a text needs a conversion.
func Multibyte(text string) bool { return utf8.RuneCountInString(text) != len(text) }
