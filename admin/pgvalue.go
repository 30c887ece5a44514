package admin

import (
	"strings"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgtype"
)

// finiteOrZero returns t in UTC, or the zero time if t is NULL or infinite.
func finiteOrZero(t pgtype.Timestamptz) time.Time {
	if t.InfinityModifier != pgtype.Finite {
		return time.Time{}
	}
	return t.Time.UTC()
}

// finiteOrNil returns t in UTC, or nil if t is NULL or infinite.
func finiteOrNil(t pgtype.Timestamptz) *time.Time {
	if !t.Valid || t.InfinityModifier != pgtype.Finite {
		return nil
	}
	return new(t.Time.UTC())
}

func textOrNil(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

func microsecondsOrNil(d time.Duration) *int64 {
	if d == 0 {
		return nil
	}
	return new(d.Microseconds())
}

// isText reports whether s is valid as PostgreSQL text: UTF-8 without NUL bytes.
func isText(s string) bool { return utf8.ValidString(s) && !strings.ContainsRune(s, 0) }
