package tooltest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/migrations"
)

const queries = `-- name: Publish :exec
SELECT events.publish($1, $2::text, $3, $4);

-- name: Unpublished :many
SELECT id, payload FROM events.outbox WHERE published_at IS NULL;

-- name: DeadLetters :many
SELECT * FROM events.outbox_failures WHERE dead AND subscriber = $1;
`

// TestSQLC generates a service's queries from each form of the schema. One call of sqlc does all of
// them, because its start takes seconds.
func TestSQLC(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	root := t.TempDir()
	writeFile(t, root, "queries.sql", queries)
	var packages []string
	folder := func(name string) string {
		packages = append(packages, name)
		dir := filepath.Join(root, name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	for _, format := range []migrations.Format{migrations.FormatPlain, migrations.FormatGoose} {
		writeScript(t, folder(string(format)+"script"), "00001_outbox.sql", format, 0, migrations.Latest)
		writeSteps(t, folder(string(format)+"steps"), format, 0, migrations.Latest)
	}
	adopted := folder("adopted")
	writeFile(t, adopted, "00001_table.sql", "-- +goose Up\n"+specification(t))
	writeScript(t, adopted, "00002_outbox.sql", migrations.FormatGoose, 0, migrations.Latest)
	writeScript(t, folder("goosenew"), "00001_outbox.sql", migrations.FormatGooseNew, 0, migrations.Latest)
	byScript := folder("upgradedbyscript")
	writeScript(t, byScript, "00001_outbox.sql", migrations.FormatGoose, 0, 25)
	writeScript(t, byScript, "00002_outbox.sql", migrations.FormatGoose, 25, migrations.Latest)
	bySteps := folder("upgradedbysteps")
	writeScript(t, bySteps, "00001_outbox.sql", migrations.FormatGoose, 0, 25)
	writeSteps(t, bySteps, migrations.FormatGoose, 25, migrations.Latest)
	// The newest step stands in for that of a later release.
	newBySteps := folder("newupgradedbysteps")
	writeScript(t, newBySteps, "00001_outbox.sql", migrations.FormatGooseNew, 0, migrations.Latest)
	writeSteps(t, newBySteps, migrations.FormatGoose, migrations.Latest-1, migrations.Latest)
	writeFile(t, root, "sqlc.json", sqlcConfig(t, packages))

	sqlc := exec.CommandContext(t.Context(), "go", "tool", "-modfile=tools/go.mod", "sqlc", "generate", "-f", filepath.Join(root, "sqlc.json"))
	sqlc.Dir = "../.."
	sqlc.Env = append(os.Environ(), "GOWORK=off", "CGO_ENABLED=0")
	if output, err := sqlc.CombinedOutput(); err != nil {
		t.Fatalf("sqlc: %v\n%s", err, output)
	}
	for _, name := range packages {
		code, err := os.ReadFile(filepath.Join(root, "generated", name, "queries.sql.go"))
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(code), "interface{}") {
			t.Errorf("%s: sqlc does not know the types:\n%s", name, code)
		}
		files, _ := filepath.Glob(filepath.Join(root, "generated", name, "*.go"))
		build := exec.CommandContext(t.Context(), "go", append([]string{"build"}, files...)...)
		if output, err := build.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, output)
		}
	}
	for _, name := range []string{"goosenew", "goosescript"} {
		models := documented.Read(t, filepath.Join(root, "generated", name, "models.go"))
		if strings.Count(models, " struct {") != 2 || strings.Contains(models, "interface{}") {
			t.Errorf("%s: want typed models of only the table and the view:\n%s", name, models)
		}
	}
}

// sqlcConfig returns a configuration that generates a package from each folder.
func sqlcConfig(t *testing.T, folders []string) string {
	t.Helper()
	type entry struct {
		Engine  string                       `json:"engine"`
		Schema  string                       `json:"schema"`
		Queries string                       `json:"queries"`
		Gen     map[string]map[string]string `json:"gen"`
	}
	var entries []entry
	for _, name := range folders {
		options := map[string]string{"out": "generated/" + name, "sql_package": "pgx/v5"}
		entries = append(entries, entry{"postgresql", name, "queries.sql", map[string]map[string]string{"go": options}})
	}
	list, err := json.Marshal(entries)
	if err != nil {
		t.Fatal(err)
	}
	return `{"version": "2", "sql": ` + string(list) + "}"
}
