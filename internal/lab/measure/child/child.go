// Package child runs a consumer in a process of its own, so that its memory and CPU time can be
// measured.
package child

import (
	"errors"
	"io"
	"os"
	"os/exec"
)

// Process is another instance of the current executable. It must exit at the end of its input, so
// that it cannot outlive its parent.
type Process struct {
	Input  io.WriteCloser
	Output io.Reader
	cmd    *exec.Cmd
}

// Start starts a process. The variables, in the form NAME=value, tell it what to do.
func Start(variables ...string) (*Process, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(executable)
	cmd.Env = append(os.Environ(), variables...)
	cmd.Stderr = os.Stderr
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	err = errors.Join(inputErr, outputErr)
	if err != nil {
		return nil, err
	}
	return &Process{Input: input, Output: output, cmd: cmd}, cmd.Start()
}

// PID returns the process id.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Stop closes the process's input, and waits for it to exit.
func (p *Process) Stop() error { return errors.Join(p.Input.Close(), p.cmd.Wait()) }
