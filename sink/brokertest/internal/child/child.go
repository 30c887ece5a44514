// Package child runs a server of the tests as a child process.
package child

import (
	"os"
	"os/exec"
	"syscall"
)

// Process is a server that can be launched again after it has exited. Before the first launch, Kill
// and Stop do nothing.
type Process struct {
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// Launch starts cmd, and appends its output to the file log. If cmd leads its own process group,
// signals also reach its descendants.
func (p *Process) Launch(cmd *exec.Cmd, log string) error {
	output, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	cmd.Stdout = output
	cmd.Stderr = output
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(exited)
	}()
	*p = Process{cmd, log, exited}
	return nil
}

// Exited returns a channel that is closed when the process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Log returns the content of the log file, or nil if it cannot be read.
func (p *Process) Log() []byte {
	log, _ := os.ReadFile(p.log)
	return log
}

// Kill ends the process at once.
func (p *Process) Kill() { p.end(syscall.SIGKILL) }

// Stop shuts the server down in order, so that a Kafka broker first hands over its partitions, and
// Kafka Connect stores its offsets.
func (p *Process) Stop() { p.end(syscall.SIGTERM) }

// Freeze suspends the process. Its connections stay open, like those of a lost machine.
func (p *Process) Freeze() { p.signal(syscall.SIGSTOP) }

// Thaw resumes a frozen process.
func (p *Process) Thaw() { p.signal(syscall.SIGCONT) }

// PID returns the id of the process.
func (p *Process) PID() int { return p.cmd.Process.Pid }

func (p *Process) end(signal syscall.Signal) {
	if p.cmd != nil {
		p.signal(signal)
		<-p.exited
	}
}

func (p *Process) signal(signal syscall.Signal) {
	if attr := p.cmd.SysProcAttr; attr != nil && attr.Setpgid {
		_ = syscall.Kill(-p.PID(), signal)
	} else {
		_ = p.cmd.Process.Signal(signal)
	}
}
