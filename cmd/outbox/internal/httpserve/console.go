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
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// DefaultConsoleAddress is where the console is if nobody says otherwise.
const DefaultConsoleAddress = "127.0.0.1:9099"

// ConsoleFlags are the flags of every command that serves the console.
type ConsoleFlags struct {
	actions      bool
	PasswordFile string
	label        string
	payloads     *flagtype.Choice
}

func (f *ConsoleFlags) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.actions, "console-actions", false, "let people retry, resend and discard events on the console, and pause subscribers")
	flags.StringVar(&f.PasswordFile, "console-password-file", "", "a `file` with a line NAME:PASSWORD for each person who may see the console, or a line with a token alone. "+
		"Required if others than this machine can reach it")
	flags.StringVar(&f.label, "console-label", "", "what the console calls this database, such as `production`")
	f.payloads = flagtype.AddChoice(cmd, "console-payloads", "", string(console.PayloadsShown), "whether the console shows payloads: always, only if asked for, or never",
		string(console.PayloadsShown), string(console.PayloadsAsked), string(console.PayloadsHidden))
}

func NewConsoleCommand(app *cli.App) *cobra.Command {
	var f ConsoleFlags
	listen := DefaultConsoleAddress
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Serve the operators' page, without a worker",
		Long: `Serve the page on which operators see whether the outbox is healthy, and act if it is not. It needs no worker.
` + "`outbox run --admin-addr`" + ` serves the same page beside a worker.

It only shows, unless you add --console-actions. Without a password file, only this machine can reach it.`,
		Example: `  outbox console
  outbox console --console-actions --console-label production
  outbox console --addr 0.0.0.0:9099 --console-password-file /run/secrets/operators`,
	}
	cmd.Flags().Func("addr", "serve it at this `host:port` (default 127.0.0.1:9099)", func(s string) (err error) {
		listen, err = ParseAddress(s)
		return err
	})
	f.Add(cmd)
	var people Passwords
	check := func(*cobra.Command, []string) (err error) {
		people, err = ReadPasswords(f.PasswordFile)
		if err == nil && len(people) == 0 && !IsLoopback(listen) {
			err = cli.UsageErrorf("others can reach %s: give --console-password-file, or an address of this machine such as :9099", listen)
		}
		return err
	}
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		err := target.WithOutbox(ctx, database.QueryTimeout, func(context.Context, *pgx.Conn) error { return nil })
		if err != nil {
			return err
		}
		log := cli.NewLogger(app.Stderr, "info", "auto")
		handler, closePool, err := OpenConsole(ctx, target, &f, people, listen, log)
		if err != nil {
			return err
		}
		defer closePool()
		bound, stop, err := Start(ctx, listen, handler, log)
		if err != nil {
			return fmt.Errorf("--addr: %w", err)
		}
		defer stop()
		if err := app.Printf("the console is at http://%s/ (Ctrl-C ends it)\n", bound); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
}

// OpenConsole returns the console behind its guard, with a pool of its own: a page must not take
// the connections of the worker.
func OpenConsole(ctx context.Context, target *database.Target, f *ConsoleFlags, people Passwords, listen string, log zerolog.Logger) (http.Handler, func(), error) {
	config := target.Config.Copy()
	config.MaxConns = 4
	config.MinConns = 0
	config.MinIdleConns = 0
	config.MaxConnIdleTime = time.Minute
	if config.ConnConfig.RuntimeParams["application_name"] == "" {
		config.ConnConfig.RuntimeParams["application_name"] = pgnames.Application + "console"
	}
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, nil, err
	}
	c, err := console.New(console.Config{
		DB: pool, Actions: f.actions, Payloads: console.Payloads(f.payloads.Value), Label: f.label, Version: cli.Version(), Log: log,
	})
	if err != nil {
		pool.Close()
		return nil, nil, err
	}
	return Guard(c, people, IsLoopback(listen), log), pool.Close, nil
}

// Guard lets in who may see the console. Without passwords that is this machine alone. The name in
// the address must then be this machine's too: else a page of another site could read the console
// through a name of its own that leads here (DNS rebinding).
func Guard(h http.Handler, people Passwords, loopback bool, log zerolog.Logger) http.Handler {
	logins := newLogins(people, log)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case len(people) > 0:
			if logins.admit(w, r) {
				h.ServeHTTP(w, r)
			}
		case !loopback:
			http.Error(w, "the console needs --console-password-file, because others can reach this address", http.StatusForbidden)
		case !IsLoopback(r.Host):
			http.Error(w, "open the console at http://localhost or http://127.0.0.1, or give --console-password-file", http.StatusForbidden)
		default:
			h.ServeHTTP(w, r)
		}
	})
}
