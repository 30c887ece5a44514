package temppg

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

//go:embed watchdog.sh
var watchdogScript string

// withLF restores the line endings of a script, which Git can convert in a service's vendor folder.
func withLF(script string) string { return strings.ReplaceAll(script, "\r\n", "\n") }

const (
	// endTimeout is how long the watchdog may take to stop the server and remove the folder. It
	// then receives SIGTERM, and after a second endTimeout SIGKILL. The script itself waits at most
	// 21 seconds.
	endTimeout = 25 * time.Second
	// tailBytes is how much of a log an error quotes.
	tailBytes = 2048
)

// watchdog controls the shell process that owns the server. It keeps no goroutine running, so that
// tests can check for goroutine leaks while a server is up.
type watchdog struct {
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	stdout  pipe
	answers *bufio.Reader // a buffered reader of stdout

	mu sync.Mutex
	// broken is set when a wait is cancelled, because answers may no longer match their commands.
	broken error
}

// pipe is the reader from exec.Cmd.StdoutPipe, which supports deadlines.
type pipe interface {
	io.Reader
	SetReadDeadline(t time.Time) error
}

// startWatchdog starts the process and waits until it has made its folder and the cluster in it.
func startWatchdog(ctx context.Context, as *account, bin binaries, base, conf string) (*watchdog, string, error) {
	cmd := exec.Command("/bin/sh", "-c", withLF(watchdogScript), "outbox-pg-watchdog", bin.dir, base, conf, bin.download, bin.initdbCache)
	cmd.Dir = "/"
	cmd.Env = serverEnv(os.Getenv)
	cmd.SysProcAttr = ownSession(as)
	stdin, errIn := cmd.StdinPipe()
	stdout, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut); err != nil {
		return nil, "", fmt.Errorf("start watchdog: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return nil, "", fmt.Errorf("start watchdog: %w", err)
	}
	w := &watchdog{cmd: cmd, stdin: stdin, stdout: stdout.(pipe), answers: bufio.NewReader(stdout)}
	folder, err := w.answer(ctx)
	if err != nil {
		return nil, "", errors.Join(fmt.Errorf("make a folder in %s: %w", base, err), w.end())
	}
	if _, err := w.answer(ctx); err != nil {
		err = fmt.Errorf("initdb of %s in %s: %w%s", bin.dir, folder, err, tail(filepath.Join(folder, "initdb.log")))
		return nil, "", errors.Join(err, w.end())
	}
	return w, folder, nil
}

// ask sends one command and waits for its answer.
func (w *watchdog) ask(ctx context.Context, command string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.broken != nil {
		return w.broken
	}
	if _, err := io.WriteString(w.stdin, command+"\n"); err != nil {
		return fmt.Errorf("the watchdog is gone: %w", err)
	}
	_, err := w.answer(ctx)
	return err
}

// answer waits for the next answer and returns what follows "done".
func (w *watchdog) answer(ctx context.Context) (string, error) {
	stop := context.AfterFunc(ctx, func() { _ = w.stdout.SetReadDeadline(time.Now()) })
	line, err := w.answers.ReadString('\n')
	if !stop() {
		w.broken = fmt.Errorf("an earlier wait for the watchdog was given up: %w", ctx.Err())
		return "", ctx.Err()
	}
	if err != nil {
		return "", errors.New("the watchdog has ended")
	}
	line = strings.TrimSuffix(line, "\n")
	rest, done := strings.CutPrefix(line, "done")
	if !done {
		return "", errors.New(line)
	}
	return strings.TrimSpace(rest), nil
}

// end closes the watchdog's input and waits until it has cleaned up and ended.
func (w *watchdog) end() error {
	_ = w.stdin.Close()
	gone := make(chan error, 1)
	go func() {
		_ = w.stdout.SetReadDeadline(time.Time{})
		// Drain the pipe before Wait closes it.
		_, _ = io.Copy(io.Discard, w.answers)
		gone <- w.cmd.Wait()
	}()
	for _, signal := range []os.Signal{terminate, os.Kill} {
		select {
		case err := <-gone:
			return err
		case <-time.After(endTimeout):
			_ = w.cmd.Process.Signal(signal)
		}
	}
	return errors.Join(errors.New("the watchdog did not end and was killed"), <-gone)
}

// serverEnv returns a minimal environment for the server. The caller's PGPORT, PGOPTIONS or locale
// must not affect the server, and secrets must not leak to another user.
func serverEnv(getenv func(string) string) []string {
	env := []string{"LC_ALL=C", "TZ=UTC", "PATH=" + getenv("PATH") + ":/usr/bin:/bin"}
	if path := getenv("LD_LIBRARY_PATH"); path != "" {
		env = append(env, "LD_LIBRARY_PATH="+path)
	}
	return env
}

// tail returns the end of a log as a piece of an error message, or "" if there is none.
func tail(file string) string {
	f, err := os.Open(file)
	if err != nil {
		return ""
	}
	defer f.Close()
	if size, err := f.Seek(0, io.SeekEnd); err != nil || size == 0 {
		return ""
	} else if _, err := f.Seek(max(0, size-tailBytes), io.SeekStart); err != nil {
		return ""
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return ""
	}
	return ":\n" + strings.TrimSpace(string(text))
}
