package db_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestRolesFindTheSequence(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ change, sequence string }{
		"another sequence has the usual name": {
			`ALTER SEQUENCE events.outbox_id_seq RENAME TO "Event ids"; CREATE SEQUENCE events.outbox_id_seq`,
			`events."Event ids"`,
		},
		"the table does not own it": {"ALTER SEQUENCE events.outbox_id_seq OWNED BY NONE", sequence},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := pgtest.Database(t)
			d.Exec(t, c.change)
			for job, needed := range map[string]string{
				"publisher": "SELECT events.publish('order', '1', 'Paid')",
				"worker":    "SELECT last_value FROM " + c.sequence,
			} {
				role, as := d.AsRole(t)
				d.Exec(t, documented.Grants(t, "..", job, role))
				if _, err := as.Connect(t).Exec(t.Context(), needed); err != nil {
					t.Errorf("%s: got %v, want the %s's grants to allow it", needed, err, job)
				}
			}
		})
	}
}
