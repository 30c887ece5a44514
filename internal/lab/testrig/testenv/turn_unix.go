//go:build linux || darwin

package testenv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// maxPackages limits the packages that run at once. Each starts a server, or adds its connections
// to those of a shared one, and `go test` starts one package for each core.
const maxPackages = 4

// waitForTurn locks a file in the work folder of `go test`, until this process ends.
func waitForTurn() {
	work := filepath.Dir(filepath.Dir(os.Args[0]))
	if !strings.HasPrefix(filepath.Base(work), "go-build") {
		return
	}
	// Only the head of the queue polls. Otherwise a long package could start so late that `go test`
	// kills it.
	queue, err := os.Create(filepath.Join(work, "turn-queue"))
	if err != nil {
		return
	}
	defer queue.Close()
	_ = syscall.Flock(int(queue.Fd()), syscall.LOCK_EX) // Without the lock, only the order is lost.
	for !takeTurn(work) {
		time.Sleep(100 * time.Millisecond)
	}
}

// takeTurn returns false if others have locked all files. A folder without locks sets no limit.
func takeTurn(folder string) bool {
	for i := range maxPackages {
		// The garbage collector would close an os.File.
		file, err := syscall.Open(fmt.Sprint(folder, "/turn-", i), syscall.O_CREAT|syscall.O_RDWR|syscall.O_CLOEXEC, 0o600)
		if err == nil {
			err = syscall.Flock(file, syscall.LOCK_EX|syscall.LOCK_NB)
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return true
		}
		must(syscall.Close(file))
	}
	return false
}
