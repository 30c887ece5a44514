package main

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
)

// process is a program that runs in the background.
type process struct {
	t        *testing.T
	cmd      *exec.Cmd
	httpAddr string // where it serves /readyz
	stopped  sync.Once
}

// startProcess starts a command, and stops it when the test ends. A failed test shows its output.
func startProcess(t *testing.T, cmd *exec.Cmd, httpAddr string) *process {
	t.Helper()
	output, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	cmd.Stdout = output
	cmd.Stderr = output
	err = cmd.Start()
	if err != nil {
		t.Fatal(err)
	}

	p := &process{t: t, cmd: cmd, httpAddr: httpAddr}
	t.Cleanup(func() {
		p.stop()
		if t.Failed() {
			text, _ := os.ReadFile(output.Name()) // the test has failed already
			t.Logf("output of %v:\n%s", cmd.Args[1:], text)
		}
	})
	return p
}

// stop sends SIGTERM as a deploy does, and expects a clean exit.
func (p *process) stop() {
	p.stopped.Do(func() {
		_ = p.cmd.Process.Signal(syscall.SIGTERM) // Wait reports a process that has ended before
		err := p.cmd.Wait()
		if err != nil {
			p.t.Errorf("%v: %v", p.cmd.Args[1:], err)
		}
	})
}

// awaitReady waits until /readyz answers 200.
func (p *process) awaitReady() {
	p.t.Helper()
	pgtest.Eventually(p.t, func() error {
		response, err := http.Get("http://" + p.httpAddr + "/readyz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("/readyz of %v answers %s", p.cmd.Args[1:], response.Status)
		}
		return nil
	})
}
