//go:build !(linux || darwin || freebsd || netbsd || openbsd || dragonfly)

package temppg

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
)

var supported = fmt.Errorf("not supported on %s", runtime.GOOS)

var terminate = os.Kill

func ownSession(*account) *syscall.SysProcAttr { return nil }

func asAccount(*account) *syscall.SysProcAttr { return nil }

func lockFile(string) (func() error, error) { return nil, supported }
