package fetch

import (
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/poller/internal/queue"
)

// scanner decodes the results of the fetch queries. It replaces sqlc's generated code on this hot
// path, to save allocations: scan plans are cached, and type names are interned.
type scanner struct {
	names map[string]string // interned aggregate types and event types

	// The columns of the current row are scanned into these fields.
	row         queue.Row
	state       int32
	publishedAt pgtype.Timestamptz
	lateIDs     []int64

	targets []any             // per column, its destination among the fields above
	plans   []pgtype.ScanPlan // cached, because pgx would rebuild them for each result
}

// payloadColumn is the index of the payload in the results of all fetch queries.
const payloadColumn = 4

// maxNames limits the number of interned names. Real applications have far fewer types.
const maxNames = 1000

// read decodes and closes result. Like [budgeted], it drops payloads once req.MaxBytes is exceeded.
//
// lateIDs must be non-nil for the query FetchPage, and nil for the others. That query's first row
// is not an event. It carries the ids of late commits, which read stores in lateIDs.
func (sc *scanner) read(result pgx.Rows, req Request, lateIDs *[]int64) ([]*queue.Row, error) {
	defer result.Close()
	rows := make([]*queue.Row, 0, req.Expected)
	bytesLeft := req.MaxBytes
	for result.Next() {
		if err := sc.scan(result, bytesLeft >= 0); err != nil {
			return nil, err
		}
		if lateIDs != nil {
			*lateIDs = sc.lateIDs
			lateIDs = nil
		} else {
			sc.row.State = queue.State(sc.state)
			sc.row.PublishedAt = queue.MomentOf(sc.publishedAt)
			rows = append(rows, new(sc.row)) // A waiting row must not keep its page in memory.
			bytesLeft -= len(sc.row.Payload)
		}
		sc.row = queue.Row{}
	}
	return rows, result.Err()
}

func (sc *scanner) scan(result pgx.Rows, withPayload bool) error {
	values := result.RawValues()
	if len(sc.plans) < len(values) {
		sc.plan(result)
	}
	for i, value := range values {
		if i == payloadColumn && !withPayload {
			value = nil
		}
		if err := sc.plans[i].Scan(value, sc.targets[i]); err != nil {
			return fmt.Errorf("read column %s: %w", result.FieldDescriptions()[i].Name, err)
		}
	}
	return nil
}

// plan builds a scan plan for each column. All fetch queries return a prefix of the same columns.
func (sc *scanner) plan(result pgx.Rows) {
	r := &sc.row
	sc.plans = nil
	sc.targets = []any{
		&r.ID,
		internedString{sc, &r.Aggregate.Type},
		(*binaryUUID)(&r.Aggregate.ID),
		internedString{sc, &r.EventType},
		(*[]byte)(&r.Payload),
		&r.OccurredAt,
		&sc.state,
		&sc.publishedAt,
		&r.BlockedFor,
		&sc.lateIDs,
	}
	for i, f := range result.FieldDescriptions() {
		sc.plans = append(sc.plans, result.Conn().TypeMap().PlanScan(f.DataTypeOID, f.Format, sc.targets[i]))
	}
}

// binaryUUID scans a UUID directly from its bytes. uuid.UUID is a database/sql Scanner, for which
// pgx would convert the value to text first.
type binaryUUID uuid.UUID

// ScanUUID implements pgtype.UUIDScanner.
func (i *binaryUUID) ScanUUID(v pgtype.UUID) error {
	*i = v.Bytes
	return nil
}

// internedString scans text that repeats in many rows, without allocating a string each time.
type internedString struct {
	sc   *scanner
	dest *string
}

// ScanBytes implements pgtype.BytesScanner.
func (n internedString) ScanBytes(text []byte) error {
	interned, ok := n.sc.names[string(text)]
	if !ok {
		interned = string(text)
		if n.sc.names == nil || len(n.sc.names) >= maxNames {
			n.sc.names = make(map[string]string)
		}
		n.sc.names[interned] = interned
	}
	*n.dest = interned
	return nil
}
