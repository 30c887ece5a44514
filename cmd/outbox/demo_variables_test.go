package main

import (
	"os"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/tempdb/shellenv"
)

func TestDemoIgnoresTheShell(t *testing.T) {
	t.Parallel()
	cmd := process(t, nil, "demo", "--for", "100ms")
	cmd.Env = append(cmd.Env, os.Environ()...) // They say where PostgreSQL is.
	for _, name := range append([]string{"DATABASE_URL", "OUTBOX_DATABASE_URL", "OUTBOX_CONSOLE"}, shellenv.Settings...) {
		cmd.Env = append(cmd.Env, name+"=invalid")
	}
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "Starting a temporary PostgreSQL") {
		t.Errorf("got %v, want a demo on a temporary server:\n%s", err, out)
	}
}
