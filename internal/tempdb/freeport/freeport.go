// Package freeport finds a port for a server that starts later, or stops and starts again.
package freeport

import (
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

const (
	// The range lies below the ephemeral ports, which the system assigns to outgoing connections
	// and to listeners on ":0". Another process could take an ephemeral port during a restart.
	first = 10_000
	count = 22_000
	// portsPerProcess is how many ports a process can use before it reaches the range of the next
	// process id.
	portsPerProcess = 32
)

var taken atomic.Int64

// Address returns a loopback address with a free port. Each call returns a different port.
func Address() (string, error) {
	for tries := 1; ; tries++ {
		address := fmt.Sprintf("127.0.0.1:%d", first+(int64(os.Getpid())*portsPerProcess+taken.Add(1))%count)
		listener, err := net.Listen("tcp", address)
		if err == nil {
			return address, listener.Close()
		}
		if tries == 100 {
			return "", fmt.Errorf("find a free port: %w", err)
		}
	}
}
