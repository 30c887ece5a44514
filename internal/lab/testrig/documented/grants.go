package documented

import (
	"strings"
	"testing"
)

// Grants returns the section of db/roles.sql for a job such as "worker", rewritten for role. root
// is the top folder of the repository.
func Grants(t *testing.T, root, job, role string) string {
	t.Helper()
	_, section, found := strings.Cut(Read(t, root+"/db/roles.sql"), "-- "+strings.ToUpper(job)+"\n")
	if !found {
		t.Fatalf("db/roles.sql has no section for the %s", job)
	}
	section, _, _ = strings.Cut(section, "\n\n")
	return strings.ReplaceAll(section, "outbox_"+job, role)
}
