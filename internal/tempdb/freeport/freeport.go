// Package freeport finds a port for a server that starts later, or stops and starts again.
package freeport

import (
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

const (
	// The system gives the ports above these to whoever asks for any port: every connection, and
	// servers of other tests. One that it gave, as ":0" does, can be somebody else's after a
	// restart.
	first = 10_000
	count = 22_000
	// each is how many ports a process takes before it comes to those of another one.
	each = 32
)

var taken atomic.Int64

// Address returns the address of a free port of this machine, another one each time.
func Address() (string, error) {
	for tries := 1; ; tries++ {
		address := fmt.Sprintf("127.0.0.1:%d", first+(int64(os.Getpid())*each+taken.Add(1))%count)
		listener, err := net.Listen("tcp", address)
		if err == nil {
			return address, listener.Close()
		}
		if tries == 100 {
			return "", fmt.Errorf("find a free port: %w", err)
		}
	}
}
