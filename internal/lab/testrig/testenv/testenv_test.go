//go:build linux || darwin

package testenv

import (
	"os"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestTurnsAreLimited(t *testing.T) {
	folder := t.TempDir()
	for i := range maxPackages + 1 {
		expect.Equal(t, "has a turn", takeTurn(folder), i < maxPackages)
	}
}

func TestOnlyTheVariablesOfTestsStay(t *testing.T) {
	stays := map[string]bool{
		"PGHOST": false, "DATABASE_URL": false, "OUTBOX_DATABASE_URL": false, "OTEL_SERVICE_NAME": false,
		"OUTBOX_TEST_DATABASE_URL": true, "PGPASSWORD": true, "OUTBOX_PG_VERSION": true, "HTTPS_PROXY": true,
	}
	for name := range stays {
		t.Setenv(name, "1")
	}
	removeVariables()
	for name, want := range stays {
		expect.Equal(t, name+" is set", os.Getenv(name) != "", want)
	}
}
