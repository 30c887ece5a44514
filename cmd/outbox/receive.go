package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/outbox/outbox/inbox"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink"
)

const (
	// receivedSchema is the first version of the schema that remembers received events.
	receivedSchema = 15
	// bodyTimeout bounds the reading of a request with events.
	bodyTimeout = 30 * time.Second
)

// receiveFlags are the flags of `outbox receive`.
type receiveFlags struct {
	listen      string
	from        string
	secretFiles []string
	maxBody     size
}

func newReceiveCommand(a *app) *cobra.Command {
	f := receiveFlags{maxBody: inbox.DefaultMaxBytes}
	cmd := &cobra.Command{
		Use:   "receive --listen [HOST]:PORT | --from URL",
		Short: "Store the events of other services in this database",
		Long: `Store the events of other services in events.outbox of this database, each once. There a worker handles them, with order,
retries and dead letters. ` + "`outbox run`" + ` sends such events on only if you ask for them: --sink app=URL --sink-types 'app=*'.

--listen takes what ` + "`outbox run --sink http://…`" + ` of another service sends. --from reads from a broker what such a
service has sent there: give the address of its sink. A message that cannot be stored as an event becomes a dead letter.

Without a secret, anybody who can reach the address can send events. So it must be one of this machine.`,
		Example: `  outbox receive --listen 0.0.0.0:8080 --secret-file /run/secrets/webhook
  outbox receive --listen :8080                       for this machine only
  outbox receive --from 'nats://localhost:4222?group=billing'`,
	}
	flags := cmd.Flags()
	flags.Func("listen", "take events over HTTP at this `host:port`. Without a host, only this machine can reach it", func(s string) (err error) {
		f.listen, err = parseAdminAddress(s)
		return err
	})
	flags.StringVar(&f.from, "from", "", "take events from the broker at this `URL`")
	flags.StringArrayVar(&f.secretFiles, "secret-file", nil, "a `file` with the secrets (whsec_…) with which senders sign, separated by white space. "+
		"Required if others than this machine can reach the address")
	flags.Var(&f.maxBody, "max-body", "the largest body of a request. A larger one becomes a dead letter at the sender")

	var cfg inbox.Config
	check := func(*cobra.Command, []string) (err error) {
		cfg, err = f.secrets(a)
		return errors.Join(err, f.check(a))
	}
	return onDatabase(a, cmd, check, func(ctx context.Context, addr *address) error { return f.receive(ctx, a, addr, cfg) })
}

func (f *receiveFlags) check(a *app) error {
	switch {
	case f.listen == "" && f.from == "":
		return usageErrorf("receive needs --listen, such as :8080, or --from with the address of a broker")
	case f.listen == "" && len(f.secretFiles) > 0:
		return usageErrorf("%s is only for --listen", a.spelled("secret-file"))
	case f.listen != "" && len(f.secretFiles) == 0 && !isLoopback(f.listen):
		return usageErrorf("others can reach %s: give --secret-file, or an address of this machine such as :8080", f.listen)
	}
	return nil
}

// secrets returns a configuration with the secrets.
func (f *receiveFlags) secrets(a *app) (cfg inbox.Config, err error) {
	for _, name := range f.secretFiles {
		if err := addSecretFile(&cfg.SecretFiles, &cfg.Secrets, name); err != nil {
			return cfg, usageErrorf("%s: %w", a.spelled("secret-file"), err)
		}
	}
	return cfg, nil
}

// receive receives until ctx ends.
func (f *receiveFlags) receive(ctx context.Context, a *app, addr *address, cfg inbox.Config) error {
	log := newLogger(a.stderr, "info", "auto")
	var source sink.Source
	if f.from != "" {
		var err error
		source, err = sink.ParseSource(f.from, sink.SourceOptions{Database: addr.database(), Log: log, Schemes: schemes})
		if err != nil {
			return usageErrorf("%s: %w", a.spelled("from"), err)
		}
	}
	if err := addr.withOutbox(ctx, queryTimeout, canReceive); err != nil {
		return err
	}
	pool, err := addr.receiverPool(ctx)
	if err != nil {
		return err
	}
	defer pool.Close()
	cfg.DB = pool
	cfg.MaxBytes = int64(f.maxBody)
	cfg.Log = log
	in, err := inbox.New(cfg)
	if err != nil {
		return &usageError{err}
	}
	if f.listen != "" {
		stop, err := f.serve(ctx, in, pool, len(f.secretFiles) > 0, log)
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

func (f *receiveFlags) serve(ctx context.Context, in http.Handler, pool *pgxpool.Pool, signed bool, log zerolog.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyTimeout)) // the server's is for small requests
		in.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /livez", func(http.ResponseWriter, *http.Request) {})
	mux.Handle("GET /readyz", &databaseProbe{pool: pool})
	bound, stop, err := serve(ctx, f.listen, mux, log)
	if err != nil {
		return nil, fmt.Errorf("--listen: %w", err)
	}
	log.Info().Stringer("address", bound).Bool("signed", signed).Msg("receiving")
	return stop, nil
}

// databaseProbe answers whether the database takes events. It asks at most once a second: anybody
// can send requests, and events need the same few connections.
type databaseProbe struct {
	pool *pgxpool.Pool

	mu  sync.Mutex
	at  time.Time
	err error
}

func (p *databaseProbe) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if err := p.check(); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (p *databaseProbe) check() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.at) >= time.Second {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		p.err = p.ask(ctx)
		p.at = time.Now()
	}
	return p.err
}

func (p *databaseProbe) ask(ctx context.Context) error {
	var readOnly, may bool
	err := pgsession.Statements(p.pool).QueryRow(ctx, `SELECT current_setting('transaction_read_only')::boolean,
		has_any_column_privilege('events.outbox', 'INSERT') AND has_any_column_privilege('events.outbox_received', 'INSERT')`).Scan(&readOnly, &may)
	switch {
	case err != nil: // which may name the server, and others can read this
		return errors.New("the database does not answer")
	case readOnly:
		p.pool.Reset() // a new connection may lead to the primary
		return errors.New("the database is read-only")
	case !may:
		return errors.New("the role may not insert events: see docs/roles.md")
	}
	return nil
}

// canReceive returns an error if the schema is from before there was an inbox.
func canReceive(ctx context.Context, conn *pgx.Conn) error {
	_, version, err := readSchema(ctx, queries(conn))
	if err == nil && version < receivedSchema {
		err = fmt.Errorf("the outbox schema has version %d, and receiving needs %d: run `outbox migrate up`", version, receivedSchema)
	}
	return err
}

// receiverPool returns a small pool: the inbox stores many events at once.
func (addr *address) receiverPool(ctx context.Context) (*pgxpool.Pool, error) {
	config := addr.config.Copy()
	config.MaxConns = 2
	config.MinConns = 0
	config.MinIdleConns = 0
	if config.ConnConfig.RuntimeParams["application_name"] == "" {
		config.ConnConfig.RuntimeParams["application_name"] = pgnames.Application + "receive"
	}
	return pgxpool.NewWithConfig(ctx, config)
}
