package telemetry

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/testenv"
)

func TestMain(m *testing.M) {
	testenv.Isolate()
	m.Run()
}
