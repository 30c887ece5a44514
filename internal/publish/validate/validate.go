// Package validate checks the parts of a message: that PostgreSQL can store them, and that workers
// and sinks can pass them on. The inbox applies the same rules to the events that it receives.
//
// Its errors have no subject ("is empty"), so that the caller can prefix the field's name. They
// quote nothing of an event's data.
package validate

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// maxTypeBytes is the maximum length of an aggregate type or event type. Both are indexed, and a
// B-tree index row holds at most 2,704 bytes (PostgreSQL manual, "B-Tree Indexes").
const maxTypeBytes = 2048

// Type returns an error if s is not a valid aggregate type, event type or key of a scheduled event.
func Type(s string) error {
	if s == "" {
		return errors.New("is empty")
	}
	if len(s) > maxTypeBytes {
		return fmt.Errorf("has %d bytes, more than %d", len(s), maxTypeBytes)
	}
	return Text(s)
}

// Text returns an error if PostgreSQL cannot store s in a text column.
func Text(s string) error {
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
	// The format truncates to microseconds. The database would round instead.
	text := t.Format("2006-01-02T15:04:05.000000Z")
	return &text, nil
}
