package poller

import (
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
	"github.com/outbox/outbox/internal/testrig/testenv"
)

func TestMain(m *testing.M) {
	testenv.Long = true
	pgtest.Main(m)
}
