package pgtest

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/tempdb/temppg"
)

// Standby starts a streaming standby of primary, which must come from [Cluster]. It restarts the
// primary.
func Standby(t testing.TB, primary *temppg.Server, opts ...func(*temppg.Options)) *temppg.Server {
	t.Helper()
	standby := Cluster(t, opts...)
	expect.NoError(t, errors.Join(standby.Halt(t.Context(), temppg.Immediate), primary.Halt(t.Context(), temppg.Fast)))
	const clone = `cd "$2" && mv postgresql.conf .. && rm -r ./* && cp -Rp "$1"/. . && mv ../postgresql.conf . &&
		cp -p PG_VERSION standby.signal && echo "primary_conninfo = '$3'" >> postgresql.conf`
	if out, err := exec.Command("sh", "-c", clone, "sh", primary.DataDir(), standby.DataDir(), primary.URL("postgres")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	expect.NoError(t, errors.Join(primary.Resume(t.Context()), standby.Resume(t.Context())))
	return standby
}
