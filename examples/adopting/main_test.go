package main

import (
	"flag"
	"os"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var rows = flag.Int("rows", 2000, "how many published events the table has before the move")

// asProgram is the variable that makes the test binary run the example, which spares a build.
const asProgram = "ADOPTING_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	pgtest.Main(m)
}
