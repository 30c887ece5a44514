package batch_test

import (
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

func TestMain(m *testing.M) { pgtest.Main(m) }
