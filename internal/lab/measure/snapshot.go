package measure

import (
	"context"
	"fmt"
	"time"
)

// snapshotSlices is the number of equal periods for which [Snapshot] reports figures.
const snapshotSlices = 10

// Snapshot returns a workload that measures a group under steady load while another session holds a
// snapshot. PostgreSQL then cannot remove dead row versions. Each unit is prefixed with its period,
// as in t1-p50-us.
func Snapshot(rate float64) Workload {
	return Workload{Name: "Snapshot", Budget: 10 * time.Minute, run: func(ctx context.Context, t *trial) (figures []Figure, _ error) {
		a, db, err := startWorkerArm(ctx, t)
		if err != nil {
			return nil, err
		}
		holder, err := t.session(ctx, db.Config().ConnConfig)
		if err != nil {
			return nil, err
		}
		_, err = holder.Exec(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_catalog.pg_class")
		if err != nil {
			return nil, err
		}
		unsent := 0
		for slice := 1; slice <= snapshotSlices; slice++ {
			a.reset()
			if err := a.publishBySchedule(ctx, schedule(rate, t.budget/snapshotSlices, uint64(slice))); err != nil {
				return nil, err
			}
			unsent += a.unsent

			// Querying on the holder's connection also proves that its transaction is still open.
			var size float64
			err := holder.QueryRow(ctx, `SELECT sum(pg_total_relation_size(oid)) / 2 ^ 20 FROM pg_catalog.pg_class
				WHERE relnamespace = 'events'::regnamespace AND relkind = 'r'`).Scan(&size)
			if err != nil {
				return nil, fmt.Errorf("ask for the size of the tables: %w", err)
			}
			figures = append(figures,
				Figure{Unit: fmt.Sprintf("t%d-p50-us", slice), Value: a.fromDue.At(50)},
				Figure{Unit: fmt.Sprintf("t%d-p99-us", slice), Value: a.fromDue.At(99)},
				Figure{Unit: fmt.Sprintf("t%d-MiB", slice), Value: size})
		}
		return append(figures, Figure{Unit: "unsent", Value: float64(unsent)}), nil
	}}
}
