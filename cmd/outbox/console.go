package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/console"
	"github.com/outbox/outbox/internal/pg/pgnames"
)

// consoleAddress is where the console is if nobody says otherwise.
const consoleAddress = "127.0.0.1:9099"

// consoleFlags are the flags of every command that serves the console.
type consoleFlags struct {
	actions      bool
	passwordFile string
	label        string
	payloads     *choice
}

func (f *consoleFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.actions, "console-actions", false, "let people retry, resend and discard events on the console, and pause subscribers")
	flags.StringVar(&f.passwordFile, "console-password-file", "", "a `file` with a line NAME:PASSWORD for each person who may see the console, or a line with a token alone. "+
		"Required if others than this machine can reach it")
	flags.StringVar(&f.label, "console-label", "", "what the console calls this database, such as `production`")
	f.payloads = choiceFlag(cmd, "console-payloads", "", string(console.PayloadsShown), "whether the console shows payloads: always, only if asked for, or never",
		string(console.PayloadsShown), string(console.PayloadsAsked), string(console.PayloadsHidden))
}

func newConsoleCommand(a *app) *cobra.Command {
	var f consoleFlags
	listen := consoleAddress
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
		listen, err = parseAdminAddress(s)
		return err
	})
	f.add(cmd)
	var people people
	check := func(*cobra.Command, []string) (err error) {
		people, err = readPeople(f.passwordFile)
		if err == nil && len(people) == 0 && !isLoopback(listen) {
			err = usageErrorf("others can reach %s: give --console-password-file, or an address of this machine such as :9099", listen)
		}
		return err
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error {
		err := addr.withOutbox(ctx, queryTimeout, func(context.Context, *pgx.Conn) error { return nil })
		if err != nil {
			return err
		}
		log := newLogger(a.stderr, "info", "auto")
		handler, closePool, err := addr.openConsole(ctx, &f, people, listen, log)
		if err != nil {
			return err
		}
		defer closePool()
		bound, stop, err := serve(ctx, listen, handler, log)
		if err != nil {
			return fmt.Errorf("--addr: %w", err)
		}
		defer stop()
		if err := a.printf("the console is at http://%s/ (Ctrl-C ends it)\n", bound); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	})
}

// openConsole returns the console behind its guard, with a pool of its own: a page must not take
// the connections of the worker.
func (addr *address) openConsole(ctx context.Context, f *consoleFlags, people people, listen string, log zerolog.Logger) (http.Handler, func(), error) {
	config := addr.config.Copy()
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
		DB: pool, Actions: f.actions, Payloads: console.Payloads(f.payloads.value), Label: f.label, Version: buildVersion(), Log: log,
	})
	if err != nil {
		pool.Close()
		return nil, nil, err
	}
	return guard(c, people, isLoopback(listen), log), pool.Close, nil
}

// guard lets in who may see the console. Without passwords that is this machine alone. The name in
// the address must then be this machine's too: else a page of another site could read the console
// through a name of its own that leads here (DNS rebinding).
func guard(h http.Handler, people people, loopback bool, log zerolog.Logger) http.Handler {
	logins := newLogins(people, log)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case len(people) > 0:
			if logins.admit(w, r) {
				h.ServeHTTP(w, r)
			}
		case !loopback:
			http.Error(w, "the console needs --console-password-file, because others can reach this address", http.StatusForbidden)
		case !isLoopback(r.Host):
			http.Error(w, "open the console at http://localhost or http://127.0.0.1, or give --console-password-file", http.StatusForbidden)
		default:
			h.ServeHTTP(w, r)
		}
	})
}

// isLoopback reports whether only this machine can reach an address.
func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// serve serves at an address until stop is called.
func serve(ctx context.Context, address string, handler http.Handler, log zerolog.Logger) (bound net.Addr, stop func(), err error) {
	var config net.ListenConfig
	listener, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return nil, nil, err
	}
	server := &http.Server{Handler: handler, ReadTimeout: requestTimeout, IdleTimeout: time.Minute}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error().Err(err).Msg("admin_failed")
		}
	}()
	return listener.Addr(), func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endpointsGrace)
		defer cancel()
		if server.Shutdown(ctx) != nil {
			_ = server.Close() // cuts off requests, which loses nothing
		}
		<-ended
	}, nil
}
