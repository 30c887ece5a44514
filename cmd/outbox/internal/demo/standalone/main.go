// Command standalone is `outbox demo` without the rest of the binary. `make demo` builds it, so
// that a first try does not have to download and compile the brokers' clients.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/outbox/outbox/cmd/outbox/internal/demo/shop"
)

func main() {
	length := flag.Duration("for", 10*time.Second, "how long to publish events")
	flag.Parse()
	if *length <= 0 {
		fmt.Fprintln(os.Stderr, "demo: --for must be positive, such as 10s")
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the program at once.
	err := shop.Run(ctx, os.Stdout, *length, nil, nil)
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}
