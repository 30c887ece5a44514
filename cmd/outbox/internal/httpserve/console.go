package httpserve

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/cmd/outbox/internal/cli"
	"github.com/outbox/outbox/cmd/outbox/internal/database"
	"github.com/outbox/outbox/cmd/outbox/internal/flagtype"
	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/lib/release"
)

// DefaultConsoleAddress is where `outbox console` and the demo listen by default.
const DefaultConsoleAddress = "127.0.0.1:9099"

// ConsoleFlags are the flags of every command that serves the console.
type ConsoleFlags struct {
	actions      bool
	PasswordFile string
	label        string
	payloads     *flagtype.Choice
}

// Add adds the --console-… flags to cmd.
func (f *ConsoleFlags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.actions, "console-actions", false,
		"let users retry, resend and discard events on the console, and pause subscribers")
	flags.StringVar(&f.PasswordFile, "console-password-file", "",
		"a `file` with a line NAME:PASSWORD for each person who may see the console, or a line with a token alone. "+
			"Required if other machines can reach the console")
	flags.StringVar(&f.label, "console-label", "", "the console's label for this database, such as `production`")
	f.payloads = flagtype.AddChoice(cmd, "console-payloads", "", string(console.PayloadsShown),
		"whether the console shows payloads; asked means on request, with a line in the log",
		string(console.PayloadsShown), string(console.PayloadsAsked), string(console.PayloadsHidden))
}

// NewConsoleCommand returns `outbox console`.
func NewConsoleCommand(app *cli.App) *cobra.Command {
	var f ConsoleFlags
	listen := DefaultConsoleAddress
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Serve the web console, without a worker",
		Long: `Serve the web console, where operators check the outbox's health and resolve
failures. It needs no worker. ` + "`outbox run --admin-addr`" + ` serves the same console from a
worker.

The console is read-only unless you add --console-actions. Without a password file, only this
machine can reach it. Each password needs at least eight characters. The file is read at startup, so
restart the process after you change it.`,
		Example: `  outbox console
  outbox console --console-actions --console-label production
  outbox console --addr 0.0.0.0:9099 --console-password-file /run/secrets/operators`,
	}

	cmd.Flags().Func("addr", "listen on this `host:port` (default 127.0.0.1:9099)", func(s string) (err error) {
		listen, err = ParseAddress(s)
		return err
	})
	f.Add(cmd)
	var passwords Passwords
	check := func(*cobra.Command, []string) (err error) {
		passwords, err = ReadPasswords(f.PasswordFile)
		if err == nil && len(passwords) == 0 && !IsLoopback(listen) {
			err = cli.UsageErrorf("others can reach %s: give --console-password-file, or an address of this machine such as :9099",
				listen)
		}
		return err
	}

	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		err := target.WithOutbox(ctx, database.QueryTimeout, func(context.Context, *pgx.Conn) error {
			return nil
		})
		if err != nil {
			return err
		}

		log := cli.NewLogger(app.Stderr, "info", "auto")
		app.LogUnknownVariables(log)
		handler, closePool, err := OpenConsole(ctx, target, &f, passwords, listen, log)
		if err != nil {
			return err
		}
		defer closePool()

		bound, stop, err := Start(ctx, listen, handler, log)
		if err != nil {
			return fmt.Errorf("--addr: %w", err)
		}
		defer stop()
		if err := app.Printf("the console is at http://%s/ (Ctrl-C to quit)\n", bound); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
}

// OpenConsole returns the console, protected by [Guard], and a function that closes its pool. The
// console has a separate pool, so that page loads cannot use up the worker's connections.
func OpenConsole(
	ctx context.Context,
	target *database.Target,
	f *ConsoleFlags,
	passwords Passwords,
	listen string,
	log zerolog.Logger,
) (http.Handler, func(), error) {
	config := target.PoolConfig("console", 4)
	config.MaxConnIdleTime = time.Minute
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, nil, err
	}
	c, err := console.New(console.Config{
		DB:       pool,
		Actions:  f.actions,
		Payloads: console.Payloads(f.payloads.Value),
		Label:    f.label,
		Version:  release.Version,
		Log:      log,

		CallersAuthenticated: true, // by Guard
	})
	if err != nil {
		pool.Close()
		return nil, nil, err
	}
	return Guard(c, passwords, IsLoopback(listen), log), pool.Close, nil
}

// Guard restricts access to the console. loopback says whether the server listens on a loopback
// address.
//
// Without passwords, only local clients are allowed, and the Host header must be local too.
// Otherwise a foreign web page could read the console through DNS rebinding.
func Guard(h http.Handler, passwords Passwords, loopback bool, log zerolog.Logger) http.Handler {
	auth := newAuthenticator(passwords, log)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case len(passwords) > 0:
			if auth.admit(w, r) {
				h.ServeHTTP(w, r)
			}
		case !loopback:
			http.Error(w, "the console needs --console-password-file, because others can reach this address",
				http.StatusForbidden)
		case !IsLoopback(r.Host):
			http.Error(w, "open the console at http://localhost or http://127.0.0.1, or give --console-password-file",
				http.StatusForbidden)
		default:
			h.ServeHTTP(w, r)
		}
	})
}
