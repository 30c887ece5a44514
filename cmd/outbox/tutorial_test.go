//go:build unix

package main

import (
	"fmt"
	"html"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lib/words"
)

// TestDocumentedTutorial follows docs/tutorial.md from top to bottom. The prose decides where a
// file is saved, which terminal a block belongs to, and when a program is stopped.
func TestDocumentedTutorial(t *testing.T) {
	t.Parallel()
	r := newTutorialReader(t)
	for i, part := range strings.Split(manualPage(t, "docs/tutorial.md"), "```") {
		if i%2 == 0 {
			for paragraph := range strings.SplitSeq(part, "\n\n") {
				r.read(words.SingleSpaced(paragraph))
			}
			continue
		}
		switch language, text, _ := strings.Cut(part, "\n"); language {
		case "go":
			r.write(r.fileName(), text)
		case "diff":
			r.edit(r.fileName(), text)
		case "":
			r.enter(text)
		case "text":
			r.expect(text)
		default:
			t.Fatalf("the test cannot use this block: %s", part)
		}
	}
	for terminal := range r.programs {
		t.Errorf("the page leaves a program running in terminal %s", terminal)
	}
	if !r.sawConsole {
		t.Error("the page does not mention `outbox console`")
	}

	// Sample output cannot show that a line is absent, such as a repeated or rolled-back event.
	for _, delivery := range []string{"invoice to", "parcel to"} {
		orders := query[int](t, r.db, "SELECT count(*) FROM orders")
		if got := strings.Count(r.history, delivery); got != orders {
			t.Errorf("%q appears %d times for %d orders:\n%s", delivery, got, orders, r.history)
		}
	}
}

func TestDocumentedReadmeProgram(t *testing.T) {
	t.Parallel()
	blocks := documented.Blocks(t, "../../README.md")
	first := slices.IndexFunc(blocks, func(b documented.Block) bool { return b.Language == "go" })
	if first < 0 {
		t.Fatal("the README has no Go program")
	}
	path := documented.Command(t, "go", blocks[first].Text).Path
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		t.Run(signal.String(), func(t *testing.T) {
			r := newTutorialReader(t)
			program := r.start(path)
			program.screen.waitFor(t, contains("send a receipt for 4200"))
			eventually(t, r.db, 1, "SELECT count(published_at) FROM events.outbox")
			err := program.stop(signal)
			if err != nil {
				t.Errorf("after the signal: %v\n%s", err, program.screen)
			}
		})
	}
}

// The phrases of the tutorial's prose that the test acts on.
var (
	tutorialTerminal = regexp.MustCompile(`[Tt]erminal (\d)`)
	tutorialCtrlC    = regexp.MustCompile(`Press Ctrl-C in terminals? (\d(?:(?:,| and) \d)*)`)
	tutorialFile     = regexp.MustCompile("(?:Save .* as|Make these changes in) `(.*?)`")
)

// tutorialSkips lists the commands that the test does not run. The checkout replaces the downloads,
// and the test has its own server, as the page allows.
var tutorialSkips = []string{"go install ", "go mod tidy", "initdb ", "pg_ctl ", "export DATABASE_URL="}

// tutorialReader is a user who follows the tutorial. Commands in terminal 1 run to their end, and
// those in other terminals run until Ctrl-C.
type tutorialReader struct {
	t      *testing.T
	db     *pgtest.DB
	env    []string
	folder string // the working directory of all terminals

	terminal  string // the terminal that the prose named last
	paragraph string // the last paragraph of prose

	commands string // the last block that ran in terminal 1
	printed  string // the output of commands

	programs map[string]*tutorialProgram // by terminal
	history  string                      // the output of all stopped programs

	sawConsole bool
}

func newTutorialReader(t *testing.T) *tutorialReader {
	t.Helper()
	folder := t.TempDir()
	db := pgtest.EmptyDatabase(t)
	path := installCommands(t, db, folder)
	env := slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "OUTBOX_") })
	env = append(env,
		asProgram+"=1", "PATH="+path,
		"DATABASE_URL="+db.URL, "OUTBOX_CONNECT_TIMEOUT=2m",
		"GOPROXY=off", "GOWORK=auto", "PSQLRC="+os.DevNull, "LC_ALL=C",
	)
	return &tutorialReader{t: t, db: db, env: env, folder: folder, programs: map[string]*tutorialProgram{}}
}

// read follows the instructions in a paragraph of prose.
func (r *tutorialReader) read(paragraph string) {
	r.t.Helper()
	if paragraph == "" {
		return
	}
	r.paragraph = paragraph
	for _, named := range tutorialTerminal.FindAllStringSubmatch(paragraph, -1) {
		r.terminal = named[1]
	}
	if pressed := tutorialCtrlC.FindStringSubmatch(paragraph); pressed != nil {
		for terminal, program := range r.programs {
			if strings.Contains(pressed[1], terminal) {
				_ = program.stop(syscall.SIGINT) // go run can report Ctrl-C as a failure
				r.history += program.screen.String()
				delete(r.programs, terminal)
			}
		}
	}
	if strings.Contains(paragraph, "`outbox console`") {
		r.checkConsole()
	}
}

// checkConsole checks that the console shows the blocked customer, as `outbox status` does.
func (r *tutorialReader) checkConsole() {
	r.t.Helper()
	r.sawConsole = true
	program := r.start("outbox console --console-actions --addr 127.0.0.1:0")
	address := regexp.MustCompile(`http://127\.0\.0\.1:\d+/`)
	overview := address.FindString(program.screen.waitFor(r.t, address.MatchString))
	failedEvent := overview + r.findInConsole(overview, `href="([^"]*)">View event<`)
	pages := map[string][]string{
		overview: {"Delivering, with 1 problem", "One “customer” aggregate is blocked for billing/invoices"},
		failedEvent: {
			"Timeline", "Payload", "This customer’s events, in order",
			"Published", "Retrying", "Held", "Retry now",
		},
	}
	for url, texts := range pages {
		for _, text := range texts {
			r.findInConsole(url, `>\s*(`+regexp.QuoteMeta(text)+`)\s*<`)
		}
	}
}

// findInConsole reloads url until its page matches pattern, and returns the first submatch.
func (r *tutorialReader) findInConsole(url, pattern string) (found string) {
	r.t.Helper()
	wanted := regexp.MustCompile(pattern)
	pgtest.Eventually(r.t, func() error {
		response, err := http.Get(url)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		if err != nil {
			return err
		}
		match := wanted.FindStringSubmatch(html.UnescapeString(string(page)))
		if match == nil {
			return fmt.Errorf("the console's page %s does not match %s:\n%s", url, pattern, page)
		}
		found = match[1]
		return nil
	})
	return found
}

// fileName returns the file that the last paragraph names.
func (r *tutorialReader) fileName() string {
	r.t.Helper()
	name := tutorialFile.FindStringSubmatch(r.paragraph)
	if name == nil {
		r.t.Fatalf("no file name before the code: %s", r.paragraph)
	}
	return name[1]
}

// edit applies a diff to a file. Each paragraph of the diff replaces one line.
func (r *tutorialReader) edit(name, diff string) {
	r.t.Helper()
	content, err := os.ReadFile(filepath.Join(r.folder, name))
	if err != nil {
		r.t.Fatal(err)
	}
	source := string(content)
	for change := range strings.SplitSeq(strings.TrimSpace(diff), "\n\n") {
		lines := strings.Split(strings.TrimPrefix(change, "-"), "\n+")
		if strings.Count(source, lines[0]) != 1 {
			r.t.Fatalf("%s does not have exactly one line %q", name, lines[0])
		}
		source = strings.Replace(source, lines[0], strings.Join(lines[1:], "\n"), 1)
	}
	r.write(name, source)
}

func (r *tutorialReader) write(name, text string) {
	r.t.Helper()
	if err := os.WriteFile(filepath.Join(r.folder, name), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// enter runs a block of commands in the current terminal.
func (r *tutorialReader) enter(block string) {
	r.t.Helper()
	block = strings.TrimSpace(block)
	switch {
	case r.terminal == "1":
		r.commands = block
		r.printed = ""
		for line := range strings.SplitSeq(block, "\n") {
			r.run(line)
		}
	case r.programs[r.terminal] != nil || strings.Contains(block, "\n"):
		r.t.Fatalf("terminal %s can run only one program at a time: %s", r.terminal, block)
	default:
		program := r.start(block)
		r.programs[r.terminal] = program
		program.screen.waitFor(r.t, contains(" INFO "))
	}
}

// run runs one command in terminal 1.
func (r *tutorialReader) run(line string) {
	r.t.Helper()
	if slices.ContainsFunc(tutorialSkips, func(skip string) bool { return strings.HasPrefix(line, skip) }) {
		return
	}
	if folder, ok := strings.CutPrefix(line, "cd "); ok {
		r.folder = filepath.Join(r.folder, folder)
		return
	}
	out, err := r.command(line).CombinedOutput()
	if err != nil && !strings.HasSuffix(line, " -decline") {
		r.t.Fatalf("%s: %v\n%s", line, err, out)
	}
	r.printed += string(out)
	if strings.HasPrefix(line, "go mod init ") {
		r.useCheckout()
	}
}

// useCheckout puts the new module into a copy of the repository's workspace. The module then builds
// with the dependency versions that are already downloaded and compiled.
func (r *tutorialReader) useCheckout() {
	r.t.Helper()
	checkout, err := filepath.Abs("../..")
	if err != nil {
		r.t.Fatal(err)
	}
	workspace := regexp.MustCompile(`\t\..*`).ReplaceAllStringFunc(manualPage(r.t, "go.work"), func(module string) string {
		return fmt.Sprintf("\t%q", filepath.Join(checkout, strings.TrimSpace(module)))
	})
	r.write("go.work", workspace)
	r.run("go work use .")
}

// expect waits until the current terminal shows sample.
func (r *tutorialReader) expect(sample string) {
	r.t.Helper()
	parts := []string{sample}
	if strings.Contains(r.paragraph, "in any order") {
		parts = strings.Split(sample, "\n")
	}
	// Workers record outcomes in the background, so a report may have to be repeated.
	isReport := strings.Contains(r.commands, " list") || r.commands == "outbox status"
	pgtest.Eventually(r.t, func() error {
		screen := r.screen()
		if !slices.ContainsFunc(parts, func(part string) bool { return !documented.Shows(part, screen) }) {
			return nil
		}
		if r.terminal == "1" && isReport {
			r.enter(r.commands)
		}
		return fmt.Errorf("terminal %s shows\n%s\nbut the page says\n%s", r.terminal, screen, sample)
	})
}

func (r *tutorialReader) screen() string {
	r.t.Helper()
	if r.terminal == "1" {
		return r.printed
	}
	if r.programs[r.terminal] == nil {
		r.t.Fatalf("nothing runs in terminal %s: %s", r.terminal, r.paragraph)
	}
	return r.programs[r.terminal].screen.String()
}

func (r *tutorialReader) command(line string) *exec.Cmd {
	cmd := shellCommand(r.t, 2*testTimeout, line) // a program spans many steps
	cmd.Dir = r.folder
	cmd.Env = r.env
	return cmd
}

// start starts a program. The end of the test kills it if it is still running.
func (r *tutorialReader) start(line string) *tutorialProgram {
	r.t.Helper()
	program := &tutorialProgram{cmd: r.command("exec " + line), screen: newOutput()}
	program.cmd.Stdout = program.screen
	program.cmd.Stderr = program.screen
	if err := program.cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = program.cmd.Wait() })
	return program
}

type tutorialProgram struct {
	cmd    *exec.Cmd
	screen *output
}

// stop sends a signal, and waits until the program has ended.
func (p *tutorialProgram) stop(signal syscall.Signal) error {
	err := syscall.Kill(-p.cmd.Process.Pid, signal)
	if err != nil {
		return err
	}
	return p.cmd.Wait()
}
