package e2e_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// Each of 8,000 lanes reloads its events after a retry. If each kept one payload beyond its
// delivery, those would take 160 MB. The peak also depends on the collector's timing, so the test
// only logs it.
func TestMemoryAfterRecovery(t *testing.T) {
	tier.In(t, tier.Slow)
	t.Parallel()
	program := filepath.Join(t.TempDir(), "recovery")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, "./testdata/recovery").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	run := exec.CommandContext(t.Context(), program, pgtest.Database(t).URL)
	run.Env = append(os.Environ(), "GOGC=100")
	out, err = run.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var liveKiB, peakKiB int
	_, err = fmt.Sscan(string(out), &liveKiB, &peakKiB)
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Logf("the live heap reached %d MiB, and the resident set %d MiB", liveKiB>>10, peakKiB>>10)
	if liveKiB > 32<<10 {
		t.Errorf("the live heap reached %d MiB, want at most 32", liveKiB>>10)
	}
}
