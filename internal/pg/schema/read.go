package schema

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/batch"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// PostgreSQL describes an object from the current catalog rather than the statement's snapshot.
	// A concurrent DROP then causes "cache lookup failed" with this SQLSTATE, and Read tries again.
	internalError = "XX000"
	readTries     = 3
)

// Read returns the outbox's functions, and the objects of the given tables in schema events. It
// also returns the sequence of events.outbox.id, or the zero value if there is none.
//
// The server does not send the objects that equal one in known. The result includes them anyway.
func Read(ctx context.Context, conn *pgx.Conn, tables []string, known ...Object) (actual []Object, sequence eventsdb.IDSequenceRow, err error) {
	q := eventsdb.New(pgsession.Statements(conn))
	// The three statements share one transaction, for which the search path is cleared.
	clearPath := func(ctx context.Context) error {
		_, err := q.ClearSearchPath(ctx)
		return err
	}
	readObjects := func(ctx context.Context) (err error) {
		actual, err = queryObjects(ctx, q, tables, known)
		return err
	}
	readSequence := func(ctx context.Context) (err error) {
		sequence, err = q.IDSequence(ctx)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	}
	for range readTries {
		err = batch.Do(ctx, clearPath, readObjects, readSequence)
		if errtext.SQLState(err) != internalError {
			break
		}
	}
	if err != nil {
		return nil, sequence, fmt.Errorf("read the objects of the schema: %w", err)
	}
	return actual, sequence, nil
}

// kindAbsent marks a row of SchemaObjects that names the digest of an object that does not exist.
const kindAbsent = "absent"

// queryObjects asks how the database differs from known, and returns all of its objects.
func queryObjects(ctx context.Context, q *eventsdb.Queries, tables []string, known []Object) (actual []Object, err error) {
	digests := make([]string, len(known))
	for i, o := range known {
		digests[i] = digest(o)
	}
	rows, err := q.SchemaObjects(ctx, eventsdb.SchemaObjectsParams{Tables: tables, Known: digests})
	if err != nil {
		return nil, err
	}
	absent := make(map[string]bool)
	for _, row := range rows {
		if row.Kind == kindAbsent {
			absent[row.Name] = true
		} else {
			actual = append(actual, row)
		}
	}
	for i, o := range known {
		if !absent[digests[i]] {
			actual = append(actual, o)
		}
	}
	return actual, nil
}

// digest computes the same value as SchemaObjects. If the two ever disagree, the server merely
// sends the object.
func digest(o Object) string {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(o) // Strings and booleans always marshal.
	sum := sha256.Sum256(bytes.TrimSpace(text.Bytes()))
	return hex.EncodeToString(sum[:sha256.Size/2])
}
