// Package pgvalue converts between Go values and SQL values that can be NULL or infinite.
package pgvalue

import (
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"
)

// FiniteOrZero returns t in UTC, or the zero time if t is NULL or infinite.
func FiniteOrZero(t pgtype.Timestamptz) time.Time {
	if t.InfinityModifier != pgtype.Finite {
		return time.Time{}
	}
	return t.Time.UTC()
}

// FiniteOrNil returns t in UTC, or nil if t is NULL or infinite.
func FiniteOrNil(t pgtype.Timestamptz) *time.Time {
	if !t.Valid || t.InfinityModifier != pgtype.Finite {
		return nil
	}
	return new(t.Time.UTC())
}

// TextOrNil returns nil, which is sent as NULL, for an empty string.
func TextOrNil(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// MicrosecondsOrNil returns d in microseconds, or nil if it is zero.
func MicrosecondsOrNil(d time.Duration) *int64 {
	if d == 0 {
		return nil
	}
	return new(d.Microseconds())
}

// IsText reports whether s is valid as PostgreSQL text: UTF-8 without NUL bytes.
func IsText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }
