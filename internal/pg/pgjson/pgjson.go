// Package pgjson reads the results of the statements that an idle worker repeats.
//
// Those return one column of JSON. Behind a transaction pooler, no statement is prepared, and the
// server describes each column in every response. That takes about 30 bytes a column, even if there
// is no row.
package pgjson

import (
	"encoding/json"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// Time is a timestamptz that a query has converted with extract(epoch FROM …). Go cannot parse all
// of PostgreSQL's dates, such as those after the year 9999. Time is exact to a microsecond until
// the year 2242.
type Time struct{ pgtype.Timestamptz }

// UnmarshalJSON implements [json.Unmarshaler].
func (t *Time) UnmarshalJSON(text []byte) error {
	switch string(text) {
	case "null":
		t.Timestamptz = pgtype.Timestamptz{}
	case `"Infinity"`:
		t.Timestamptz = pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	case `"-Infinity"`:
		t.Timestamptz = pgtype.Timestamptz{InfinityModifier: pgtype.NegativeInfinity, Valid: true}
	default:
		epoch, err := strconv.ParseFloat(string(text), 64)
		if err != nil {
			return err
		}
		seconds, fraction := math.Modf(epoch)
		at := time.Unix(int64(seconds), 1000*int64(math.Round(fraction*1e6)))
		t.Timestamptz = pgtype.Timestamptz{Time: at, Valid: true}
	}
	return nil
}

// Update sets the fields of target that the rows have, and leaves the others as they are.
func Update[T any](target *T, rows ...[]byte) error {
	for _, row := range rows {
		if err := json.Unmarshal(row, target); err != nil {
			return err
		}
	}
	return nil
}
