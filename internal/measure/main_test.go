package measure

import (
	"testing"

	"github.com/outbox/outbox/internal/testrig/pgtest"
)

func TestMain(m *testing.M) {
	ServeProcess()
	pgtest.Main(m)
}
