package tooltest

import (
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

// TestManual follows docs/schema.md with goose, and docs/recipes/migration-tools.md with the other
// tools: it installs the schema, delivers a scheduled event, and asks `outbox doctor`. A second run
// installs schema 25, and upgrades it.
func TestManual(t *testing.T) {
	tier.In(t, tier.Migrators)
	t.Parallel()
	bin := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-ldflags=-s", "-o", bin, ".")
	build.Dir = "../../cmd/outbox"
	build.Env = append(os.Environ(), "GOWORK=auto")
	output, err := build.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}

	run := func(name string, upgrade bool, follow func(*project)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newProject(t, strings.Fields(name)[0], bin)
			p.upgrade = upgrade
			follow(p)
			requireCurrent(t, p.db)
			p.db.Exec(t, "SELECT events.schedule('due', now(), 'order', 1, 'Reminded')")
			p.shell("outbox run --once --next-run-within 1h --sink stdout | grep Reminded; outbox doctor")
		})
	}
	run("Flyway with a file per step", false, (*project).flywaySteps)
	for name, follow := range map[string]func(*project){
		"Alembic with psycopg":         func(p *project) { p.alembic("psycopg", "generic", false) },
		"Alembic with psycopg2":        func(p *project) { p.alembic("psycopg2", "generic", false) },
		"Alembic with asyncpg":         func(p *project) { p.alembic("asyncpg", "async", false) },
		"Alembic offline":              func(p *project) { p.alembic("psycopg2", "generic", true) },
		"goose":                        (*project).goose,
		"Django":                       (*project).django,
		"Flyway":                       (*project).flyway,
		"Liquibase":                    (*project).liquibase,
		"Liquibase stripping comments": (*project).liquibaseFormatted,
	} {
		run(name, false, follow)
		run(name+" and an upgrade", true, follow)
	}
}

// project is a service's folder and database.
type project struct {
	t       *testing.T
	db      *pgtest.DB
	overTCP *pgtest.DB // JDBC cannot use a Unix socket
	dir     string
	path    string              // the value of PATH
	blocks  map[string][]string // the tool's code by language; "" has the installation and the upgrade
	upgrade bool                // install an earlier schema first
}

func newProject(t *testing.T, tool, bin string) *project {
	p := &project{
		t: t, db: pgtest.EmptyDatabase(t), dir: t.TempDir(),
		path: bin + ":" + os.Getenv("PATH"), blocks: map[string][]string{},
	}
	p.overTCP = p.db.At(p.db.Through(t, p.db.Proxy(t)))
	if err := os.CopyFS(p.dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	for _, block := range blocksOf(t, tool) {
		p.blocks[block.Language] = append(p.blocks[block.Language], block.Text)
	}
	return p
}

// blocksOf returns the manual's code blocks for a tool.
func blocksOf(t *testing.T, tool string) []documented.Block {
	t.Helper()
	if tool == "goose" {
		blocks := documented.Blocks(t, "../../docs/schema.md")
		return slices.DeleteFunc(blocks, func(b documented.Block) bool {
			return !strings.Contains(b.Text, "--format goose")
		})
	}
	blocks := documented.Blocks(t, "../../docs/recipes/migration-tools.md")
	return slices.DeleteFunc(blocks, func(b documented.Block) bool { return b.Heading != tool })
}

func (p *project) shell(script string, args ...string) {
	p.t.Helper()
	c := config(p.t, p.overTCP)
	command := exec.CommandContext(p.t.Context(), "bash", append([]string{"-eo", "pipefail", "-c", script, "bash"}, args...)...)
	command.Dir = p.dir
	command.Env = append(os.Environ(), "PATH="+p.path, "OUTBOX_DATABASE_URL="+p.db.URL,
		"PGHOST="+c.Host, fmt.Sprint("PGPORT=", c.Port), "PGUSER="+c.User, "PGPASSWORD="+c.Password, "PGDATABASE="+c.Database,
		fmt.Sprintf("JDBC_URL=jdbc:postgresql://%s:%d/%s", c.Host, c.Port, url.PathEscape(c.Database)),
		"REDGATE_DISABLE_TELEMETRY=true", "FLYWAY_SKIP_CHECK_FOR_UPDATE=true", "LIQUIBASE_ANALYTICS_ENABLED=false")
	output, err := command.CombinedOutput()
	if err != nil {
		p.t.Fatalf("%s: %v\n%.4000s", script, err, output)
	}
}

// edit replaces the matches of pattern in a file.
func (p *project) edit(name, pattern, replacement string) {
	p.t.Helper()
	text, err := os.ReadFile(filepath.Join(p.dir, name))
	if err != nil {
		p.t.Fatal(err)
	}
	writeFile(p.t, p.dir, name, regexp.MustCompile(pattern).ReplaceAllLiteralString(string(text), replacement))
}

// commands returns the blocks of commands to run.
func (p *project) commands() []string {
	blocks := p.blocks[""]
	if !p.upgrade {
		return blocks[:1]
	}
	return []string{
		strings.Replace(blocks[0], "migrate sql", "migrate sql --to 25", 1),
		strings.Replace(blocks[1], "--from N", "--from 25", 1),
	}
}

var printsSQL = regexp.MustCompile(`outbox migrate sql( --\w+ \d+)?`)

// installAndUpgrade runs the section's blocks of commands. After each it calls migrate with the
// block's last word, which is a path, without ".sql". The tool must not change any function.
func (p *project) installAndUpgrade(migrate func(path string)) {
	const functions = `SELECT md5(string_agg(prosrc, '' ORDER BY prosrc)) FROM pg_proc WHERE pronamespace = 'events'::regnamespace`
	reference := pgtest.EmptyDatabase(p.t)
	for _, commands := range p.commands() {
		p.shell(commands)
		words := strings.Fields(commands)
		migrate(strings.TrimSuffix(words[len(words)-1], ".sql"))

		export := printsSQL.FindString(commands)
		p.shell(export+` | "$1" -X1 -v ON_ERROR_STOP=1 -f - "$2"`, installed.Program(p.t, "psql"), reference.URL)
		if query[string](p.t, p.db, functions) != query[string](p.t, reference, functions) {
			p.t.Fatalf("after %s, the functions differ from those that psql creates", export)
		}
	}
}

func (p *project) goose() {
	// Only the stepwise format can print an earlier version.
	commands := strings.Replace(strings.Join(p.commands(), ""), "25 --format goose-new", "25 --format goose", 1)
	p.shell("mkdir -p db/migrations\n" + commands)
	gooseUp(p.t, p.db, filepath.Join(p.dir, "db/migrations"))
	p.shell("outbox migrate status; outbox migrate up")
}

func (p *project) usePython() { p.path = filepath.Dir(installed.Python(p.t)) + ":" + p.path }

func (p *project) alembic(driver, template string, offline bool) {
	p.usePython()
	p.shell("alembic init --template " + template + " alembic")
	p.edit("alembic.ini", `(?m)^sqlalchemy.url.*`, "sqlalchemy.url = postgresql+"+driver+"://")
	revisions := "head"
	p.installAndUpgrade(func(path string) {
		p.edit(path+".py", `(?s)def upgrade.*?pass\n`, p.blocks["python"][0])
		if !offline {
			p.shell("alembic upgrade head")
			return
		}
		p.shell(`alembic upgrade "$1" --sql | "$2" -X -v ON_ERROR_STOP=1`, revisions, installed.Program(p.t, "psql"))
		revisions = "outbox1:head"
	})
}

func (p *project) django() {
	p.usePython()
	p.shell("django-admin startproject shop .")
	writeFile(p.t, p.dir, "shop/settings.py", `import os
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
`)
	p.shell("python manage.py makemigrations shop --empty")
	p.installAndUpgrade(func(path string) {
		p.edit(path+".py", `^`, "from pathlib import Path\n")
		p.edit(path+".py", `(?s)    operations = .*`, p.blocks["python"][0])
		p.shell("python manage.py migrate")
	})
}

// java runs the tool's program in testdata.
func (p *project) java(tool string, args ...string) {
	p.t.Helper()
	jars := installed.Jars(p.t, strings.ToLower(tool))
	p.shell(`java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$@"`, append([]string{jars, "Run" + tool + ".java"}, args...)...)
}

const flywayFolder = "src/main/resources/db/migration"

func (p *project) flyway() {
	p.shell("mkdir -p " + flywayFolder)
	p.installAndUpgrade(func(string) { p.java("Flyway") })
}

func (p *project) flywaySteps() {
	p.shell("mkdir -p " + flywayFolder)
	writeFile(p.t, p.dir, flywayFolder+"/V1.9__events.sql", specification(p.t))
	p.shell("outbox migrate sql --dir " + flywayFolder)
	p.edit("RunFlyway.java", "// settings", p.blocks["java"][0])
	p.java("Flyway")
}

func (p *project) liquibase() {
	p.shell("mkdir -p db/changelog")
	changelog := "databaseChangeLog:\n"
	p.installAndUpgrade(func(path string) {
		changelog += strings.ReplaceAll(p.blocks["yaml"][0], "outbox1", filepath.Base(path))
		writeFile(p.t, p.dir, "db/changelog/root.yaml", changelog)
		p.java("Liquibase", "root.yaml")
	})
}

// liquibaseFormatted installs the schema with the default of formatted SQL, which strips comments.
func (p *project) liquibaseFormatted() {
	p.shell("mkdir -p db/changelog\n" + strings.Join(p.commands(), ""))
	header := p.blocks["sql"][0]
	p.edit("db/changelog/outbox1.sql", `^`, strings.Replace(header, " stripComments:false", "", 1))
	if !p.upgrade {
		p.java("Liquibase", "outbox1.sql")
		return
	}
	p.edit("db/changelog/outbox2.sql", `^`, header)
	p.java("Liquibase", "outbox1.sql", "outbox2.sql")
}
