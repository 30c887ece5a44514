package batch_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

// A batch does not ask the server for types, and must still send what pgx would.
func TestParametersArriveUnchanged(t *testing.T) {
	t.Parallel()
	db := pgtest.EmptyDatabase(t)
	described := db.Connect(t)
	batched := pgsession.LazySnapshot(db.Connect(t))
	forever := pgtype.Timestamptz{InfinityModifier: pgtype.Infinity, Valid: true}
	for typeName, values := range map[string][]any{
		"jsonb":         {[]byte(`{"a": "\\"}`), []byte(nil)},
		"uuid":          {uuid.Max, uuid.NullUUID{}, uuid.NullUUID{UUID: uuid.Max, Valid: true}},
		"uuid[]":        {[]uuid.UUID{uuid.Max}, []uuid.UUID{}, []uuid.UUID(nil)},
		"text":          {"", new("a'\\"), (*string)(nil)},
		"text[]":        {[]string{"", "NULL", " a", `{"\,`, "\n\v"}, []string{}, []string(nil)},
		"timestamptz[]": {[]pgtype.Timestamptz{forever, {}, {Valid: true}}},
		"bigint[]":      {[]int64{-1 << 63}, []int32{1}},
		"boolean[]":     {[]bool{true, false}},
		"float8":        {0.1, 1e300},
	} {
		for _, value := range values {
			sql := "SELECT quote_nullable($1::" + typeName + ")"
			var got, want string
			err := errors.Join(
				described.QueryRow(t.Context(), sql, value).Scan(&want),
				batched.QueryRow(t.Context(), sql, value).Scan(&got),
			)
			if err != nil || got != want {
				t.Errorf("%#v arrives as %s (%v), want %s", value, got, err, want)
			}
		}
	}
}

// A batch asks for binary results, and takes bytes for jsonb.
func TestEveryQueryFitsIntoABatch(t *testing.T) {
	t.Parallel()
	conn := pgtest.Database(t).Connect(t)
	unbatched := []string{eventsdb.Settle, eventsdb.DoubtfulEvents} // The settler runs in no step.
	const voidOID = 2278
	check := pgsession.QueryFunc(func(ctx context.Context, sql string, _ []any) (pgx.Rows, error) {
		description, err := conn.PgConn().Prepare(ctx, "", sql, nil)
		if err != nil {
			t.Fatalf("%v:\n%s", err, sql)
		}
		if slices.Contains(description.ParamOIDs, pgtype.ByteaOID) && !slices.Contains(unbatched, sql) {
			t.Errorf("want no parameter of type bytea:\n%s", sql)
		}
		for _, column := range description.Fields {
			known, ok := conn.TypeMap().TypeForOID(column.DataTypeOID)
			if column.DataTypeOID != voidOID && !(ok && known.Codec.FormatSupported(pgx.BinaryFormatCode)) {
				t.Errorf("want a type that pgx reads in binary for column %s:\n%s", column.Name, sql)
			}
		}
		return nil, errors.ErrUnsupported
	})
	for method, call := range reflect.ValueOf(eventsdb.New(check)).Methods() {
		if method.Name == "WithTx" {
			continue
		}
		args := []reflect.Value{reflect.ValueOf(t.Context())}
		for i := 1; i < call.Type().NumIn(); i++ {
			args = append(args, reflect.Zero(call.Type().In(i)))
		}
		call.Call(args)
	}
}
