package peers

import (
	"context"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	if name := os.Getenv(consumerVariable); name != "" {
		if err := serveConsumer(context.Background(), name); err != nil {
			fmt.Fprintf(os.Stderr, "peers: %v\n", err)
			os.Exit(1)
		}
		return
	}
	os.Exit(run(m))
}

func run(m *testing.M) (code int) {
	func() {
		// Deferred, so that the server also stops if m.Run panics.
		defer func() {
			if err := shared.Close(); err != nil {
				fmt.Fprintf(os.Stderr, "peers: %v\n", err)
				code = max(code, 1)
			}
		}()
		code = m.Run()
	}()
	if code != 0 {
		return code
	}
	if err := goleak.Find(); err != nil {
		fmt.Fprintf(os.Stderr, "peers: goroutines are left over: %v\n", err)
		return 1
	}
	return 0
}
