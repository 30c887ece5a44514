package publish

import (
	"errors"
	"strings"
	"testing"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }

func TestLostCommitIsUnconfirmed(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t)
	conn := db.ConnectUntilCommit(t)

	app := &cli.App{}
	app.Stdin = strings.NewReader(eventLines(3))
	err := publishLines(t.Context(), app, conn, false)
	if !errors.Is(err, errUnconfirmed) {
		t.Errorf("the outcome is not reported as unknown: %v", err)
	}
	var published int
	err = db.Pool.QueryRow(t.Context(), "SELECT count(*) FROM events.outbox").Scan(&published)
	if err != nil || published != 3 {
		t.Errorf("%d events are published (%v), want 3", published, err)
	}
}
