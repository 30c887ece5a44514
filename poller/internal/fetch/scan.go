package fetch

import (
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/outbox/outbox/poller/internal/queue"
)

// scanner reads the rows of fetches. It does what sqlc's code for them would, but a backlog is read
// by it: each row lands where it stays, and the few names of types that there are take no memory of
// their own.
type scanner struct {
	names map[string]string

	// The columns of the current row land here.
	row         queue.Row
	state       int32
	publishedAt pgtype.Timestamptz
	below       []int64
	targets     []any
	plans       []pgtype.ScanPlan // pgx would make them for each answer, while an event waits
}

// payloadColumn is the same in all fetches.
const payloadColumn = 4

// maxNames bounds how many names are remembered. Nobody has so many types.
const maxNames = 1000

// read returns the rows of an answer, which has the columns of FetchNew, and of FetchPage if below
// is given: the ids of its first row go there. It keeps to the request's bytes as [budgeted] does.
func (sc *scanner) read(answer pgx.Rows, req Request, below *[]int64) ([]*queue.Row, error) {
	defer answer.Close()
	rows := make([]queue.Row, 0, req.Expected) // one allocation; the rows of a page leave memory together
	for bytes := req.MaxBytes; answer.Next(); sc.row = (queue.Row{}) {
		if err := sc.scan(answer, bytes >= 0); err != nil {
			return nil, err
		}
		if below != nil {
			*below = sc.below
			below = nil
			continue
		}
		sc.row.State = queue.State(sc.state)
		sc.row.PublishedAt = queue.MomentOf(sc.publishedAt)
		rows = append(rows, sc.row)
		bytes = bytes - len(sc.row.Payload)
	}
	list := make([]*queue.Row, len(rows))
	for i := range rows {
		list[i] = &rows[i]
	}
	return list, answer.Err()
}

func (sc *scanner) scan(answer pgx.Rows, withPayload bool) error {
	values := answer.RawValues()
	if len(sc.plans) < len(values) {
		sc.plan(answer)
	}
	for i, value := range values {
		if i == payloadColumn && !withPayload {
			value = nil
		}
		if err := sc.plans[i].Scan(value, sc.targets[i]); err != nil {
			return fmt.Errorf("read column %s: %w", answer.FieldDescriptions()[i].Name, err)
		}
	}
	return nil
}

func (sc *scanner) plan(answer pgx.Rows) {
	r := &sc.row
	sc.plans, sc.targets = nil, []any{
		&r.ID,
		name{sc, &r.Aggregate.Type},
		(*id)(&r.Aggregate.ID),
		name{sc, &r.EventType},
		(*[]byte)(&r.Payload),
		&r.OccurredAt, &r.RetryCount, &sc.state, &sc.publishedAt, &r.BlockedFor, &sc.below,
	}
	for i, f := range answer.FieldDescriptions() {
		sc.plans = append(sc.plans, answer.Conn().TypeMap().PlanScan(f.DataTypeOID, f.Format, sc.targets[i]))
	}
}

// id scans a UUID without a detour through its text, which is the way of a database/sql Scanner
// such as uuid.UUID.
type id uuid.UUID

// ScanUUID implements pgtype.UUIDScanner.
func (i *id) ScanUUID(v pgtype.UUID) error {
	*i = v.Bytes
	return nil
}

// name scans a text that is the same in many rows.
type name struct {
	sc *scanner
	to *string
}

// ScanBytes implements pgtype.BytesScanner.
func (n name) ScanBytes(text []byte) error {
	known, there := n.sc.names[string(text)]
	if !there {
		known = string(text)
		if n.sc.names == nil || len(n.sc.names) >= maxNames {
			n.sc.names = make(map[string]string)
		}
		n.sc.names[known] = known
	}
	*n.to = known
	return nil
}
