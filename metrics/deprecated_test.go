package metrics_test

import (
	"context"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestDeprecatedOwner(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	nothing := func(context.Context, *outbox.Event) error { return nil }
	first := start(t, db, nothing)
	eventually(t, first, map[string]float64{"outbox_partitions": 64, "outbox_owner": 1})
	eventually(t, start(t, db, nothing), map[string]float64{"outbox_partitions": 32, "outbox_owner": 0})
	eventually(t, first, map[string]float64{"outbox_partitions": 32, "outbox_owner": 1})
}
