package bench

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// processStat is a part of /proc/PID/stat. See proc_pid_stat(5).
type processStat struct {
	parent      int
	cpu         time.Duration // includes the threads and children that have ended
	residentMiB float64
}

func readStat(pid int) (processStat, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return processStat{}, err
	}
	afterName := strings.Fields(string(text[bytes.LastIndexByte(text, ')')+1:]))
	field := func(number int) int {
		value, _ := strconv.Atoi(afterName[number-3])
		return value
	}
	const tick = 10 * time.Millisecond
	return processStat{
		parent:      field(4),
		cpu:         time.Duration(field(14)+field(15)+field(16)+field(17)) * tick,
		residentMiB: float64(field(24)) * float64(os.Getpagesize()) / (1 << 20),
	}, nil
}

func stat(b *testing.B, pid int) processStat {
	b.Helper()
	s, err := readStat(pid)
	must(b, err)
	return s
}

// cpuWithChildren returns the CPU time of a process and its children, running or not.
func cpuWithChildren(b *testing.B, parent int) time.Duration {
	b.Helper()
	folders, err := filepath.Glob("/proc/[0-9]*")
	must(b, err)
	sum := stat(b, parent).cpu
	for _, folder := range folders {
		pid, _ := strconv.Atoi(filepath.Base(folder))
		s, err := readStat(pid) // fails for a process that has just ended
		if err == nil && s.parent == parent {
			sum += s.cpu
		}
	}
	return sum
}
