package settle

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/pg/pgsession"
)

func TestOnlyAServicesHookMayIdleForLonger(t *testing.T) {
	t.Parallel()
	plain := Target{}
	hooked := Target{OnPublished: func(context.Context, pgx.Tx, []int64) error { return nil }}
	if plain.transactionKind(t.Context()) != pgsession.Marking {
		t.Error("a write without a hook has the long idle timeout")
	}
	if hooked.transactionKind(pgsession.WithOwnCallbacks(t.Context())) != pgsession.Marking {
		t.Error("a built-in hook has the long idle timeout")
	}
	if hooked.transactionKind(t.Context()) != pgsession.MarkingWithHook {
		t.Error("a service's hook has the short idle timeout")
	}
}
