package peers

import (
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/measure/cputime"
)

// BenchmarkFunction measures the server's CPU time for events.publish, and for a direct insert into
// the same table. Each event has its own transaction, and no worker runs.
func BenchmarkFunction(b *testing.B) { takeTurns(b, []candidate{loneSubscriber}, measureFunction) }

func measureFunction(b *testing.B, c candidate) {
	const (
		turns       = 10
		perTurn     = 200
		insert      = "INSERT INTO events.outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', $1, 'OrderPlaced', $2)"
		publishUUID = "SELECT events.publish('order', $1::uuid, 'OrderPlaced', $2)"
		publishKey  = "SELECT events.publish('order', $1::bigint, 'OrderPlaced', $2)"
	)
	conn := newBenchDB(b, c).connect(b)
	pid := int(conn.PgConn().PID())
	if !cputime.IsSession(pid, conn.Config().Database) {
		b.Skip("CPU time needs Linux and a local server")
	}
	// The CPU time of a flush depends on the disk, and would hide the difference.
	_, err := conn.Exec(b.Context(), "SET synchronous_commit = off")
	if err != nil {
		b.Fatal(err)
	}
	data, err := typed.encode(0)
	if err != nil {
		b.Fatal(err)
	}
	envelope := `{"version":1,"data":` + string(data) + "}"
	ways := map[string]func(n int) error{
		"cpu-insert": func(n int) error {
			_, err := conn.Exec(b.Context(), insert, aggregateID(n), envelope)
			return err
		},
		"cpu-uuid": func(n int) error {
			_, err := conn.Exec(b.Context(), publishUUID, aggregateID(n), data)
			return err
		},
		"cpu-number": func(n int) error {
			_, err := conn.Exec(b.Context(), publishKey, n%aggregates, data)
			return err
		},
	}
	f := figures{}
	for turn := range 1 + turns {
		for unit, publish := range ways {
			before := cputime.Process(pid)
			for n := range perTurn {
				err := publish(turn*perTurn + n)
				if err != nil {
					b.Fatal(err)
				}
			}
			if turn > 0 { // The first turn prepares the plans.
				f[unit] += float64(cputime.Process(pid)-before) / float64(time.Microsecond) / (turns * perTurn)
			}
		}
	}
	f.report(b)
}
