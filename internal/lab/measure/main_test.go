package measure

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) {
	ServeProcess()
	pgtest.Main(m)
}
