//go:build unix

package main

import (
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

var (
	printedBlock   = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	printedCommand = regexp.MustCompile("(?m)(?:^ *|`)outbox ([a-z][^`#|\n]*)")
	printedFlag    = regexp.MustCompile(` --([a-z-]+)`)
)

func manualPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// firstColumn matches the first cell of a table's row. In the changelog, it names what is gone.
var firstColumn = regexp.MustCompile(`(?m)^\|[^|\n]*`)

// TestDocumentedFlags checks that the commands and flags of all pages exist, also those within a
// sentence.
func TestDocumentedFlags(t *testing.T) {
	t.Parallel()
	pages := documented.Pages(t, "../..")
	root := newRootCommand(&cli.App{Stdout: io.Discard})
	found := 0
	for _, page := range append(pages, "README.md", "CONTRIBUTING.md", "CHANGELOG.md", "examples/README.md") {
		text := manualPage(t, page)
		if page == "CHANGELOG.md" {
			text = firstColumn.ReplaceAllString(text, "")
		}
		for _, line := range printedCommand.FindAllStringSubmatch(text, -1) {
			found++
			cmd, rest, err := root.Find(strings.Fields(line[1]))
			if err != nil || cmd.HasSubCommands() && len(rest) > 0 && rest[0][0] != '-' {
				t.Errorf("%s: there is no command for: outbox %s", page, line[1])
				continue
			}
			for _, flag := range printedFlag.FindAllStringSubmatch(line[1], -1) {
				if flag[1] != "help" && cmd.Flag(flag[1]) == nil {
					t.Errorf("%s: %s has no --%s", page, cmd.CommandPath(), flag[1])
				}
			}
		}
	}
	if found < 100 {
		t.Errorf("found only %d commands", found)
	}
}

// pagesOfTasks lists the pages whose subsections are unrelated tasks.
var pagesOfTasks = []string{"docs/operations.md", "docs/production.md", "docs/recovery.md", "docs/retention.md"}

// printedSteps returns each line for the shell and each block of SQL of a page, by heading. A
// subsection belongs to its section, except in [pagesOfTasks].
func printedSteps(t *testing.T, page string) map[string][]string {
	t.Helper()
	steps := map[string][]string{}
	sections := manualPage(t, page)
	if slices.Contains(pagesOfTasks, page) {
		sections = strings.ReplaceAll(sections, "\n### ", "\n## ")
	}
	for section := range strings.SplitSeq(strings.TrimPrefix(sections, "# "), "\n## ") {
		heading, text, _ := strings.Cut(section, "\n")
		for _, block := range printedBlock.FindAllStringSubmatch(text, -1) {
			switch code := strings.TrimSpace(block[2]); block[1] {
			case "sql":
				steps[heading] = append(steps[heading], code)
			case "":
				steps[heading] = append(steps[heading], strings.Split(code, "\n")...)
			}
		}
	}
	return steps
}

// walkthrough follows one section of the manual as a user would: in a shell, in psql, and answering
// "y" to prompts.
type walkthrough struct {
	t      *testing.T
	db     *pgtest.DB
	url    string   // DATABASE_URL, which decides the role
	steps  []string // those that have not run yet
	folder string
	path   string
}

// walkThrough runs the scenario of each section. Every documented step must be used by a scenario.
func walkThrough(t *testing.T, sections map[string][]string, scenes map[string]func(*testing.T, *walkthrough)) {
	t.Helper()
	walkThroughFrom(t, sections, scenes, func(t *testing.T) *walkthrough { return newWalkthrough(t, pgtest.Database(t)) })
}

// walkThroughFrom is [walkThrough] for scenarios that get their database from begin.
func walkThroughFrom(
	t *testing.T, sections map[string][]string, scenes map[string]func(*testing.T, *walkthrough), begin func(*testing.T) *walkthrough,
) {
	t.Helper()
	for heading := range sections {
		if scenes[heading] == nil {
			t.Errorf("no test runs the section %q", heading)
		}
	}
	for heading, scene := range scenes {
		t.Run(heading, func(t *testing.T) {
			t.Parallel()
			w := begin(t)
			w.steps = sections[heading]
			scene(t, w)
			if len(w.steps) > 0 {
				t.Errorf("not run: %q", w.steps)
			}
		})
	}
}

// newWalkthrough returns a walkthrough whose first event gets the id 4711.
func newWalkthrough(t *testing.T, db *pgtest.DB) *walkthrough {
	t.Helper()
	db.Exec(t, "SELECT setval('events.outbox_id_seq', 4710)")
	return walkthroughOn(t, db)
}

// walkthroughOn is [newWalkthrough] without any change to the database.
func walkthroughOn(t *testing.T, db *pgtest.DB) *walkthrough {
	t.Helper()
	w := &walkthrough{t: t, db: db, url: db.URL, folder: t.TempDir()}
	w.path = installCommands(t, db, w.folder)
	return w
}

// installCommands links the test binary into folder as outbox. It returns a PATH on which a shell
// finds that command, and the client programs of db's server.
func installCommands(t *testing.T, db *pgtest.DB, folder string) (path string) {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(program, filepath.Join(folder, "outbox")); err != nil {
		t.Fatal(err)
	}
	postgres := query[string](t, db, "SELECT setting FROM pg_config WHERE name = 'BINDIR'")
	return folder + ":" + postgres + ":" + os.Getenv("PATH")
}

func grantsOf(t *testing.T, job, role string) string {
	t.Helper()
	return documented.Grants(t, "../..", job, role)
}

// asOperator continues with a role that has only the operator's grants of db/roles.sql.
func (w *walkthrough) asOperator() {
	w.t.Helper()
	role, as := w.db.AsRole(w.t)
	w.db.Exec(w.t, grantsOf(w.t, "operator", role))
	w.db.Exec(w.t, "GRANT pg_monitor, pg_signal_backend TO "+role)
	w.url = as.URL
}

// fill replaces an example, such as a host, in the steps.
func (w *walkthrough) fill(example, value string) {
	w.t.Helper()
	if !slices.ContainsFunc(w.steps, contains(example)) {
		w.t.Fatalf("no step has %q", example)
	}
	for i, step := range w.steps {
		w.steps[i] = strings.ReplaceAll(step, example, value)
	}
}

// take returns the next step, which must contain part.
func (w *walkthrough) take(part string) (step string) {
	w.t.Helper()
	if len(w.steps) == 0 || !strings.Contains(w.steps[0], part) {
		w.t.Fatalf("the next step is not %q: %q", part, w.steps)
	}
	step = w.steps[0]
	w.steps = w.steps[1:]
	return step
}

// do runs the next step in the shell. The step must succeed, and print all of want.
func (w *walkthrough) do(part string, want ...string) {
	w.t.Helper()
	w.shell(w.take(part), want...)
}

func (w *walkthrough) psql(script string, want ...string) string {
	w.t.Helper()
	return w.shell("psql -X -v ON_ERROR_STOP=1 \"$DATABASE_URL\" <<'END'\n"+script+"\nEND", want...)
}

// shell runs a command that must succeed and print all of want, and returns its output.
func (w *walkthrough) shell(line string, want ...string) string {
	w.t.Helper()
	keyboard, stdin, err := pty.Open()
	if err != nil {
		w.t.Fatal(err)
	}
	defer keyboard.Close()
	defer stdin.Close()
	if _, err := keyboard.WriteString("y\n"); err != nil {
		w.t.Fatal(err)
	}
	cmd := w.command(line)
	cmd.Stdin = stdin
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() == 127 { // the shell has not found the program
		installed.Missing(w.t, strings.Fields(line)[0])
	}
	if err != nil {
		w.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	for _, text := range want {
		if !strings.Contains(string(out), text) {
			w.t.Errorf("%s does not print %q:\n%s", line, text, out)
		}
	}
	return string(out)
}

// leaveRunning starts the next step, which the end of the test stops.
func (w *walkthrough) leaveRunning(part string) *output {
	w.t.Helper()
	cmd := w.command("exec " + w.take(part))
	out := newOutput()
	cmd.Stdout = out
	cmd.Stderr = out
	if err := cmd.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = cmd.Wait() })
	return out
}

func (w *walkthrough) command(line string) *exec.Cmd {
	cmd := shellCommand(w.t, testTimeout, line)
	cmd.Dir = w.folder
	cmd.Env = []string{asProgram + "=1", "PATH=" + w.path, "HOME=" + w.folder, "DATABASE_URL=" + w.url, "GORACE=atexit_sleep_ms=0"}
	return cmd
}

// shellCommand runs line in its own process group. The timeout or the end of the test kills it.
func shellCommand(t *testing.T, timeout time.Duration, line string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Kill the shell's children too.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
