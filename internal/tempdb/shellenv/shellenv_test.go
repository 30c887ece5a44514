package shellenv

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestVariablesReturnAfterTheLastCaller(t *testing.T) {
	t.Setenv("PGTZ", "Asia/Seoul")
	t.Setenv("PGHOST", "db")
	for i, restore := range []func(){Hide(), Hide()} {
		if got := os.Getenv("PGTZ") + os.Getenv("PGHOST"); got != "db" {
			t.Errorf("after %d of 2 callers: got %q, want only PGHOST", i, got)
		}
		restore()
	}
	if got := os.Getenv("PGTZ"); got != "Asia/Seoul" {
		t.Errorf("got PGTZ=%q, want its former value", got)
	}
}

// A new version of a driver can read more variables.
func TestListsHaveEveryVariableOfTheDrivers(t *testing.T) {
	files, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{range .GoFiles}}{{$.Dir}}/{{.}}\n{{end}}",
		"github.com/jackc/pgx/v5/pgconn", "github.com/lib/pq").Output()
	if err != nil {
		t.Fatal(err)
	}
	variable := regexp.MustCompile(`"([A-Z]*PG[A-Z_]+)"`)
	found := 0
	for file := range strings.Lines(string(files)) {
		source, err := os.ReadFile(strings.TrimSpace(file))
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range variable.FindAllStringSubmatch(string(source), -1) {
			found++
			if !slices.Contains(Login, match[1]) && !slices.Contains(Settings, match[1]) {
				t.Errorf("no list has %s, which is read in %s", match[1], file)
			}
		}
	}
	if found < len(Settings) {
		t.Errorf("found %d variables in the drivers, want at least %d", found, len(Settings))
	}
}
