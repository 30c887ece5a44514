package deploys

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
)

// replica is a worker that stands for one process of a release.
type replica struct {
	number       int
	release      release
	declarations declarations
	script       *script
	state        replicaState
	booked       []*event
	wasCut       bool

	worker   *outbox.Worker
	pool     *pgxpool.Pool
	network  network
	trap     atomic.Pointer[trap]
	hasRole  atomic.Bool // its log says that it is an owner or a standby
	shutDown context.CancelFunc
	ended    chan struct{}
	err      error // the result of Run, once ended is closed
}

type replicaState int

const (
	alive replicaState = iota
	frozen
	gone
)

// poolSize leaves each subscriber a connection beside the one that a trap holds.
const poolSize = 24

func (r *replica) start(url string, cfg outbox.Config) error {
	poolConfig, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	r.network.conns = set[net.Conn]{}
	poolConfig.ConnConfig.DialFunc = r.network.dial
	poolConfig.MaxConns = poolSize
	r.pool, err = pgxpool.NewWithConfig(context.Background(), poolConfig)
	if err != nil {
		return err
	}

	cfg.Pool = r.pool
	cfg.Retry = outbox.Ladder(200*time.Millisecond, 500*time.Millisecond)
	cfg.Concurrency = 2
	cfg.MaxAttempts = 10_000
	cfg.HandlerTimeout = time.Hour
	cfg.ConnectTimeout = time.Minute
	cfg.Log = cfg.Log.With().Int("replica", r.number).Logger().Hook(zerolog.HookFunc(r.noteRole))
	r.worker, err = outbox.NewWorker(cfg)
	if err != nil {
		r.pool.Close()
		return err
	}
	r.subscribe()

	ctx, cancel := context.WithCancel(context.Background())
	r.shutDown = cancel
	r.ended = make(chan struct{})
	go func() {
		r.err = r.worker.Run(ctx)
		r.pool.Close()
		close(r.ended)
	}()
	return nil
}

func (r *replica) subscribe() {
	r.worker.Use(r.aroundCall)
	for _, name := range r.release.names() {
		var options []outbox.SubscribeOption
		for _, former := range r.release[name].formerNames {
			options = append(options, outbox.WithFormerName(former))
		}
		handler := r.handler(name)
		for _, pattern := range r.release[name].patterns {
			options := append(r.declarations.options(r.release, name, pattern), options...)
			_ = r.worker.Subscribe(pattern, name, handler, options...) // Run returns the error.
		}
	}
}

// noteRole follows the log, because only the log says when a reconnected worker stands by.
func (r *replica) noteRole(_ *zerolog.Event, _ zerolog.Level, message string) {
	switch message {
	case "owner", "standby":
		r.hasRole.Store(true)
	case "owner_lost", "owner_unreachable":
		r.hasRole.Store(false)
	}
}

func (r *replica) awaitReady() error {
	select {
	case <-r.worker.Ready():
		return nil
	case <-r.ended:
		return fmt.Errorf("%w: replica %d has ended: %w", errWorker, r.number, r.err)
	case <-time.After(*waitTimeout):
		return fmt.Errorf("%w: replica %d is not ready: %s", errWorker, r.number, r.worker.Health().Reason)
	}
}

func (r *replica) stop() error {
	r.shutDown()
	<-r.ended
	if r.err != nil {
		return fmt.Errorf("%w: the shutdown of replica %d: %w", errWorker, r.number, r.err)
	}
	return nil
}

// cutOff ends the replica's sessions, and keeps it from opening new ones.
func (r *replica) cutOff() {
	r.network.cut()
	r.wasCut = true
	for _, e := range r.booked {
		e.unrecorded = true
	}
}
