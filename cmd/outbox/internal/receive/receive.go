package receive

import (
	"context"
	"errors"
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
	"github.com/outbox/outbox/cmd/outbox/internal/httpserve"
	"github.com/outbox/outbox/cmd/outbox/internal/sinks"
	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/sink"
)

// bodyTimeout bounds the reading of a request with events.
const bodyTimeout = 30 * time.Second

// receiveFlags are the flags of `outbox receive`.
type receiveFlags struct {
	listen      string
	from        string
	secretFiles []string
	maxBody     flagtype.ByteSize
}

// NewCommand returns `outbox receive`.
func NewCommand(app *cli.App) *cobra.Command {
	f := receiveFlags{maxBody: inbox.DefaultMaxBytes}
	cmd := &cobra.Command{
		Use:   "receive --listen [HOST]:PORT | --from URL",
		Short: "Store the events of other services in this database",
		Long: `Store the events of other services in events.outbox of this database, without
duplicates. A worker then handles them, with ordering, retries and dead letters.
` + "`outbox run`" + ` forwards received events only on request: --sink app=URL --sink-types
'app=*'.

--listen accepts the requests that ` + "`outbox run --sink http://…`" + ` of another service sends.
--from consumes that service's events from a broker: pass the URL of its sink, with a ?group= that
only this service uses. A message that cannot be stored as an event becomes a dead letter.

Without a secret, anybody who can reach the address can send events. It must therefore be a loopback
address.`,
		Example: `  outbox receive --listen 0.0.0.0:8080 --secret-file /run/secrets/webhook
  outbox receive --listen :8080                       for this machine only
  outbox receive --from 'nats://localhost:4222?group=billing'`,
	}

	flags := cmd.Flags()
	flags.Func("listen", "accept events over HTTP at this `host:port`. Without a host, only this machine can reach it",
		func(s string) (err error) {
			f.listen, err = httpserve.ParseAddress(s)
			return err
		})
	flags.StringVar(&f.from, "from", "", "consume events from the broker at this `URL`")
	flags.StringArrayVar(&f.secretFiles, "secret-file", nil,
		"a `file` with the secrets (whsec_…) with which senders sign, separated by white space. "+
			"Required if other machines can reach the address")
	flags.Var(&f.maxBody, "max-body",
		"the maximum size of a request body. A larger event becomes a dead letter at the sender")

	var cfg inbox.Config
	check := func(*cobra.Command, []string) (err error) {
		cfg, err = f.secrets(app)
		return errors.Join(err, f.check(app))
	}
	return database.Command(app, cmd, check, func(ctx context.Context, target *database.Target) error {
		return f.receive(ctx, app, target, cfg)
	})
}

func (f *receiveFlags) check(app *cli.App) error {
	switch {
	case f.listen == "" && f.from == "":
		return cli.UsageErrorf("receive needs --listen, such as :8080, or --from with the address of a broker")
	case f.listen == "" && len(f.secretFiles) > 0:
		return cli.UsageErrorf("%s is only for --listen", app.FlagSource("secret-file"))
	case f.listen != "" && len(f.secretFiles) == 0 && !httpserve.IsLoopback(f.listen):
		return cli.UsageErrorf("others can reach %s: give --secret-file, or an address of this machine such as :8080",
			f.listen)
	}
	return nil
}

// secrets returns an inbox configuration that has only the signing secrets set.
func (f *receiveFlags) secrets(app *cli.App) (cfg inbox.Config, err error) {
	for _, name := range f.secretFiles {
		if err := sinks.AddSecretFile(&cfg.SecretFiles, &cfg.Secrets, name); err != nil {
			return cfg, cli.UsageErrorf("%s: %w", app.FlagSource("secret-file"), err)
		}
	}
	return cfg, nil
}

// receive stores incoming events until ctx is cancelled.
func (f *receiveFlags) receive(ctx context.Context, app *cli.App, target *database.Target, cfg inbox.Config) error {
	log := cli.NewLogger(app.Stderr, "info", "auto")
	var source sink.Source
	if f.from != "" {
		var err error
		source, err = sink.ParseSource(f.from, sink.SourceOptions{
			Database: target.Database(),
			Log:      log,
			Schemes:  sinks.BrokerSchemes,
		})
		if err != nil {
			return cli.UsageErrorf("%s: %w", app.FlagSource("from"), err)
		}
	}
	// WithOutbox checks the connection and the schema.
	if err := target.WithOutbox(ctx, database.QueryTimeout, func(context.Context, *pgx.Conn) error { return nil }); err != nil {
		return err
	}

	// Two connections are enough, because the inbox inserts in batches.
	pool, err := pgxpool.NewWithConfig(ctx, target.PoolConfig("receive", 2))
	if err != nil {
		return err
	}
	defer pool.Close()
	app.LogUnknownVariables(log)
	cfg.DB = pool
	cfg.MaxBytes = int64(f.maxBody)
	cfg.Log = log
	cfg.CallersAuthenticated = httpserve.IsLoopback(f.listen)
	in, err := inbox.New(cfg)
	if err != nil {
		return cli.UsageError(err)
	}
	if f.listen != "" {
		stop, err := f.serve(ctx, in, pool, log)
		if err != nil {
			return err
		}
		defer stop()
	}
	if source != nil {
		log.Info().Stringer("from", source).Msg("receiving")
		return in.Consume(ctx, source)
	}
	<-ctx.Done()
	return nil
}

func (f *receiveFlags) serve(ctx context.Context, in http.Handler, pool *pgxpool.Pool, log zerolog.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		// The server's default timeout is meant for small requests.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout))
		in.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.Handle("GET /readyz", &databaseProbe{pool: pool})
	bound, stop, err := httpserve.Start(ctx, f.listen, mux, log)
	if err != nil {
		return nil, fmt.Errorf("--listen: %w", err)
	}
	log.Info().Stringer("address", bound).Bool("signed", len(f.secretFiles) > 0).Msg("receiving")
	return stop, nil
}
