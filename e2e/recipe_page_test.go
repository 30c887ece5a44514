package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/internal/lab/testrig/documented"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// recipeBlocks returns the code blocks of a page in docs, by language and in order.
func recipeBlocks(t *testing.T, page string) map[string][]string {
	t.Helper()
	blocks := map[string][]string{}
	for _, block := range documented.Blocks(t, "../docs/"+page) {
		blocks[block.Language] = append(blocks[block.Language], block.Text)
	}
	return blocks
}

// exampleBlocks returns the code blocks of one section of examples/README.md, by language.
func exampleBlocks(t *testing.T, heading string) map[string][]string {
	t.Helper()
	blocks := map[string][]string{}
	for _, block := range documented.Blocks(t, "../examples/README.md") {
		if block.Heading == heading {
			blocks[block.Language] = append(blocks[block.Language], block.Text)
		}
	}
	return blocks
}

// buildExample builds a program of examples/, and checks that it contains a page's excerpts.
func buildExample(t *testing.T, name string, excerpts ...string) *exec.Cmd {
	t.Helper()
	source := "../examples/" + name + "/main.go"
	for _, excerpt := range excerpts {
		documented.CheckExcerpt(t, excerpt, source)
	}
	return documented.Command(t, "go", documented.Read(t, source))
}

// recipeProcess is a running program of a recipe.
type recipeProcess struct {
	t      *testing.T
	cmd    *exec.Cmd
	output logBuffer
	exited chan struct{}
}

// startRecipe runs a copy of program with additional environment variables.
func startRecipe(t *testing.T, program *exec.Cmd, environment ...string) *recipeProcess {
	t.Helper()
	p := &recipeProcess{t: t, exited: make(chan struct{})}
	p.cmd = exec.CommandContext(t.Context(), program.Path, program.Args[1:]...)
	p.cmd.Env = append(os.Environ(), environment...)
	p.cmd.Stdout = &p.output
	p.cmd.Stderr = &p.output
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.exited)
		_ = p.cmd.Wait() // exitsWith checks the exit code.
	}()
	t.Cleanup(func() {
		<-p.exited
		if t.Failed() {
			t.Logf("output:\n%s", &p.output)
		}
	})
	return p
}

// prints waits until the output has the lines of sample, in order.
func (p *recipeProcess) prints(sample string) {
	p.t.Helper()
	pgtest.Eventually(p.t, func() error {
		if !documented.Shows(sample, p.output.String()) {
			return fmt.Errorf("the output does not show:\n%s", sample)
		}
		return nil
	})
}

func (p *recipeProcess) printsInAnyOrder(sample string) {
	p.t.Helper()
	for line := range strings.Lines(sample) {
		p.prints(line)
	}
}

func (p *recipeProcess) terminate() {
	p.t.Helper()
	if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		p.t.Fatal(err)
	}
}

func (p *recipeProcess) exitsWith(want int) {
	p.t.Helper()
	pgtest.Eventually(p.t, func() error {
		select {
		case <-p.exited:
			return nil
		default:
			return errors.New("the program is still running")
		}
	})
	if got := p.cmd.ProcessState.ExitCode(); got != want {
		p.t.Fatalf("exit code %d, want %d", got, want)
	}
}

// waitForResult waits until query returns the rows of sample, which is in the format of psql. The
// header of the sample is optional, and is ignored.
func waitForResult(t *testing.T, db *pgtest.DB, query, sample string) {
	t.Helper()
	if _, body, found := strings.Cut(sample, "--\n"); found {
		sample = body
	}
	pgtest.Eventually(t, func() error {
		rows, err := db.Pool.Query(t.Context(), query, pgx.QueryExecModeSimpleProtocol)
		if err != nil {
			t.Fatal(err)
		}
		lines, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
			return string(bytes.Join(row.RawValues(), []byte(" | "))), nil
		})
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(lines, "\n")
		wantRows := strings.Count(strings.TrimSpace(sample), "\n") + 1
		if len(lines) != wantRows || !documented.Shows(sample, got) {
			return fmt.Errorf("%s returns:\n%s\nwant:\n%s", query, got, sample)
		}
		return nil
	})
}
