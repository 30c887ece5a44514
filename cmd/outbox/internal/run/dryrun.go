package run

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/internal/pg/schema"
	"github.com/outbox/outbox/sink"
)

// dryRun checks the startup steps that runWorker skips under --dry-run. It prints where events
// would be delivered, and which conditions it could not verify.
func dryRun(
	ctx context.Context,
	app *cli.App,
	f *runFlags,
	target *database.Target,
	worker *outbox.Worker,
	opened []sinks.Named,
	traced bool,
) error {
	unchecked, err := checkAdminAddress(ctx, f.adminAddr)
	if err != nil {
		return err
	}
	err = worker.DryRun(ctx)
	if err != nil {
		return f.explain(err, target)
	}
	err = reportProtection(ctx, app, target)
	if err != nil {
		return err
	}
	if traced {
		unchecked = append(unchecked, "whether the collector accepts traces")
	}
	if f.once {
		unchecked = append(unchecked,
			"whether another worker of the group will be running, which --once does not wait for")
	}
	sinksErr := reportSinks(ctx, app, target, opened)
	return errors.Join(sinksErr, printUnchecked(app, "", unchecked))
}

// reportProtection says so if a database on Neon is production. It returns an error in a copy of
// production, where a worker would deliver nothing.
func reportProtection(ctx context.Context, app *cli.App, target *database.Target) error {
	conn, err := target.Connect(ctx)
	if err != nil {
		return target.Explain(err)
	}
	defer database.Close(ctx, conn)
	ctx, cancel := context.WithTimeout(ctx, database.QueryTimeout)
	defer cancel()
	protection, err := schema.ReadProtection(ctx, database.Queries(conn))
	switch {
	case err != nil:
		return target.Explain(err)
	case protection.IsCopy():
		return protection.Err()
	case !protection.IsProduction():
		return nil
	}
	return app.Printf("%s\n", protection)
}

// wsaAddrInUse is EADDRINUSE on Windows.
const wsaAddrInUse = syscall.Errno(10048)

// checkAdminAddress briefly listens on --admin-addr. An address in use is reported as unchecked
// instead of as an error, because the running worker may hold it.
func checkAdminAddress(ctx context.Context, address string) (unchecked []string, err error) {
	if address == "" {
		return nil, nil
	}
	stop, err := serveEndpoints(ctx, address, http.NotFoundHandler(), zerolog.Nop())
	switch {
	case errors.Is(err, syscall.EADDRINUSE), errors.Is(err, wsaAddrInUse):
		return []string{fmt.Sprintf("whether --admin-addr %s will be free: it is in use now, perhaps by a running worker",
			address)}, nil
	case err != nil:
		return nil, err
	}
	stop()
	return nil, nil
}

// reportSinks connects to the brokers, and prints the state of each sink.
func reportSinks(ctx context.Context, app *cli.App, target *database.Target, opened []sinks.Named) error {
	failed := sinks.Check(ctx, opened, 10*time.Second)
	var errs []error
	for i, s := range opened {
		state := "ready"
		var unchecked []string
		switch to := s.Sink.(type) {
		case *sink.Webhook:
			state = "not checked"
			unchecked = []string{"whether the receiver answers and accepts the requests, because a dry run sends none"}
		case sink.PartialChecker:
			unchecked = to.Unchecked()
		}
		if err := failed[i]; err != nil {
			state = "not ready"
			errs = append(errs, fmt.Errorf("%s: %w", s.Name, err))
		}
		errs = append(errs, app.Printf("would deliver the events of database %s to %s (%s)\n",
			target.Database(), sinks.Describe([]sinks.Named{s}), state))
		errs = append(errs, printUnchecked(app, "  ", unchecked))
	}
	return errors.Join(errs...)
}

// printUnchecked prints a line for each condition that the dry run did not verify.
func printUnchecked(app *cli.App, indent string, unchecked []string) error {
	for _, gap := range unchecked {
		err := app.Printf("%snot checked: %s\n", indent, gap)
		if err != nil {
			return err
		}
	}
	return nil
}
