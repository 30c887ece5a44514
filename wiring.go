package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/outbox/outbox/admin"
	"github.com/outbox/outbox/internal/group/roster"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/lib/timeout"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgnames"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/worker/connect"
	"github.com/outbox/outbox/internal/worker/daily"
	"github.com/outbox/outbox/internal/worker/dbclock"
	"github.com/outbox/outbox/internal/worker/health"
	"github.com/outbox/outbox/internal/worker/preflight"
	"github.com/outbox/outbox/internal/worker/sampler"
	"github.com/outbox/outbox/internal/worker/scheduled"
	"github.com/outbox/outbox/listener"
	"github.com/outbox/outbox/poller"
)

// database holds the connections of one run, and the monitor of their health.
type database struct {
	*connect.Database
	monitor *health.Monitor
}

// pool returns the pool of the current or last run.
func (w *Worker) pool() pgsession.Pool { return w.database.Load().Pool }

// open checks the subscriptions, connects, runs the start-up checks, and reads the database's
// clock. role names the worker's first long-lived session.
func (w *Worker) open(ctx context.Context, ifReset preflight.ResetPolicy, role string) (*database, error) {
	if err := errors.Join(errors.Join(w.subscribeErrs...), context.Cause(w.usable)); err != nil {
		return nil, err
	}
	connections, err := connect.New(ctx, w.cfg.connect())
	if err != nil {
		return nil, err
	}
	db := &database{
		Database: connections,
		monitor:  w.health.NewMonitor(connections, w.transactional.NewMonitors(connections.Main())),
	}
	if err := w.checkAtStart(ctx, db, ifReset, role); err != nil {
		db.Close(ctx)
		return nil, w.explainTimeout(ctx, err)
	}
	if err := w.transactional.CheckConnections(ctx, db.Pool); err != nil {
		db.Close(ctx)
		return nil, err
	}
	return db, nil
}

// explainTimeout names the setting that has ended a wait at start-up. It returns other errors
// unchanged, including those of the caller's own deadline.
func (w *Worker) explainTimeout(ctx context.Context, err error) error {
	if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w (Config.ConnectTimeout is %s; a shorter connect_timeout can apply too)", err, w.cfg.ConnectTimeout)
}

func (w *Worker) checkAtStart(ctx context.Context, db *database, ifReset preflight.ResetPolicy, role string) error {
	ctx, cancel := timeout.PerWait(ctx, w.cfg.ConnectTimeout)
	defer cancel()
	if w.cfg.Pool != nil {
		// ErrStandby is left to db.Check, whose message explains the fix.
		if err := db.monitor.CheckPool(ctx); err != nil && !errors.Is(err, ErrStandby) {
			return err
		}
	}
	program := roster.Program{
		Group:        w.cfg.Group,
		Hooked:       w.cfg.onPublished() != nil,
		Subscribers:  roster.Subscribers(w.cfg.Group, w.dispatcher.Subscribers(), w.dispatcher.Types(), w.dispatcher.FormerNames()),
		Declarations: w.dispatcher.Declarations(),
		InTest:       w.cfg.poller().InTest,
	}
	needs := preflight.Needs{
		Audit:   w.cfg.Audit,
		Archive: w.cfg.ArchiveAt != "",
		IfReset: ifReset,
		Program: func(q *eventsdb.Queries) error { return program.Check(ctx, q) },
	}
	if err := db.Check(ctx, needs, role, w.cfg.Log); err != nil {
		return err
	}
	db.monitor.RecordSchemaVersion(db.Facts.Version)

	for range dbclock.InitialReadings {
		if err := w.clock.Sync(ctx, db.Pool, w.cfg.Log); err != nil {
			return err
		}
	}
	return nil
}

// ownerRole returns the name of the session that holds the worker's locks.
func (w *Worker) ownerRole() string { return pgnames.OwnerRole(w.destination()) }

// startTasks installs p as the worker's poller, and starts the background tasks that Run and Drain
// share, plus extra. The tasks outlive ctx, so that they cover the graceful shutdown. Run p with
// pollerCtx, which also ends if the service closes its pool or calls Use too late. Call stop after
// the last outcome is written.
func (w *Worker) startTasks(
	ctx context.Context, db *database, p *poller.Poller, l *listener.Listener, extra ...func(context.Context),
) (pollerCtx context.Context, stop func()) {
	db.monitor.Attach(p, l)
	recorder := w.newRecorder(db, p)
	w.recorder.Store(recorder)
	w.database.Store(db)
	w.poller.Store(p)

	ctx = db.WithLoginBackoff(ctx)
	pollerCtx, quit := context.WithCancelCause(w.health.Overdue.NewContext(w.transactional.NewContext(ctx)))
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unwatch := context.AfterFunc(w.usable, func() { quit(context.Cause(w.usable)) })
	var tasks sync.WaitGroup
	tasks.Go(func() { quit(db.WatchPools(ctx)) })
	tasks.Go(func() { db.monitor.Run(ctx) })
	tasks.Go(func() { recorder.Run(ctx) })
	if o := w.cfg.Observer; o.Sampled != nil {
		count := sampler.NewCounter(db.Pool, w.cfg.Group, w.cfg.Retention)
		tasks.Go(func() { sampler.Run(ctx, o.SampleInterval, p.Keeper, count, o.Sampled) })
	}
	for _, task := range extra {
		tasks.Go(func() { task(ctx) })
	}
	return pollerCtx, func() {
		unwatch()
		cancel()
		tasks.Wait()
		w.poller.Store(nil)
	}
}

// pollerConfig returns a configuration that wires a poller to the database and the dispatcher. It
// assumes that there is no listener.
func (w *Worker) pollerConfig(db *database) poller.Config {
	cfg := w.cfg.poller()
	cfg.Destination = w.destination()
	cfg.Observer = w.pollerObserver()
	cfg.Pool = db.Shared
	cfg.Spare = db.Spare
	cfg.Connect = func(ctx context.Context) (*pgx.Conn, error) { return db.Owner(ctx, w.ownerRole()) }
	cfg.ConnectGate = func(ctx context.Context) (*pgx.Conn, error) { return db.Session(ctx, "gate") }
	if w.cfg.ListenURL != "" {
		cfg.Silent = db.OwnerWentSilent
	}
	cfg.OnPublished = w.cfg.onPublished()
	cfg.Setup = fmt.Sprintf("%q %t %q %s", w.cfg.Setup, w.cfg.Audit, w.cfg.ArchiveAt, w.cfg.Retention)
	cfg.Namespace = db.Facts.Namespace
	cfg.Sequence = db.Facts.Sequence

	cfg.Subscribers = w.dispatcher.Subscribers()
	cfg.Types = w.dispatcher.Types()
	cfg.FormerNames = w.dispatcher.FormerNames()
	cfg.Declarations = w.dispatcher.Declarations()
	cfg.Audience = w.dispatcher.Audience
	cfg.Limits = w.transactional.SharePools(w.dispatcher, cmp.Or(w.cfg.Concurrency, poller.DefaultConcurrency))
	cfg.YieldsToPool = w.yieldsToPool()
	cfg.Deliver = w.dispatcher.Deliver
	cfg.Unclaimed = w.dispatcher.Unclaimed
	cfg.Received = w.dispatcher.Received()
	cfg.Report = w.dispatcher.Report
	cfg.TakesBatches = w.dispatcher.TakesBatches
	cfg.DeliverBatch = w.dispatcher.DeliverBatch
	cfg.SharedTx = w.dispatcher.SharedTx

	cfg.Listening = func() bool { return false }
	cfg.Suspect = func(string) {}
	return cfg
}

// yieldsToPool returns which subscribers are held back for the service's pool: those with a
// handler that is neither a sink nor transactional, unless the user has chosen their concurrency.
func (w *Worker) yieldsToPool() (yields []bool) {
	if w.cfg.Pool == nil || w.cfg.Concurrency > 0 {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	limits := w.dispatcher.Limits()
	for i, name := range w.dispatcher.Subscribers() {
		hasOrdinary := w.ownHandlers[name] > w.transactional.Handlers(name)
		yields = append(yields, hasOrdinary && limits[i].Concurrency == 0)
	}
	return yields
}

// build creates the listener and the poller, and wires them to each other. With [Config.Pooled] the
// listener is nil.
func (w *Worker) build(db *database) (*listener.Listener, *poller.Poller, error) {
	var l *listener.Listener
	cfg := w.pollerConfig(db)
	if w.cfg.Pooled {
		p, err := poller.New(cfg)
		return nil, p, err
	}
	cfg.Listening = func() bool { return l.Healthy() }
	cfg.Suspect = func(reason string) { l.Suspect(reason) }
	p, err := poller.New(cfg)
	if err != nil {
		return nil, nil, err
	}

	signalListening := sync.OnceFunc(func() { close(w.listening) })
	l = listener.New(listener.Config{
		Connect:        func(ctx context.Context) (*pgx.Conn, error) { return db.Unchecked(ctx, "listener") },
		ConnectTimeout: w.cfg.ConnectTimeout,
		Handlers: map[string]func(){
			pgnames.WakeChannel: func() {
				signalListening()
				p.Notified()
			},
			pgnames.OfGroup(pgnames.ReleaseChannel, w.cfg.Group): p.Released,
			pgnames.OfGroup(pgnames.RelayChannel, w.cfg.Group):   p.Relayed,
			pgnames.RetryChannel: p.Redriven,
		},
		ProbeChannel: pgnames.ProbeChannel,
		SendProbe: func(ctx context.Context, payload string) error {
			queries := eventsdb.New(pgsession.Statements(db.Pool))
			err := queries.Notify(ctx, eventsdb.NotifyParams{Channel: pgnames.ProbeChannel, Payload: payload})
			if err != nil {
				return err
			}
			return w.clock.Sync(ctx, db.Pool, w.cfg.Log)
		},
		Alive: func(ctx context.Context, conn *pgx.Conn) bool {
			if !p.Keeper() { // One check of the server is enough for a group.
				return pgsession.Responds(ctx, conn)
			}
			return pgsession.Alive(ctx, db.Pool, conn)
		},
		OnChange: func(listener.State) { p.Look() },
		Log:      w.cfg.Log,
	})
	return l, p, nil
}

func (w *Worker) newArchiver(at daily.TimeOfDay, db *database, p *poller.Poller) *daily.Archiver {
	o := admin.ArchiveOptions{Retention: w.cfg.Retention}
	return &daily.Archiver{
		At:       at,
		IsLeader: p.Keeper,
		Archive: func(ctx context.Context) (admin.Archived, error) {
			_ = pgsession.FollowPrimary(ctx, db.Pool) // The archive reports any failure.
			return admin.Archive(pgsession.WithOwnCallbacks(ctx), db.Pool, o)
		},
		Overdue: func(ctx context.Context) (bool, error) {
			select {
			case <-p.Started(): // The check must not delay the start.
				return daily.Overdue(ctx, db.Pool, o.Retention)
			case <-ctx.Done():
				return false, ctx.Err()
			}
		},
		Log: w.cfg.Log,
	}
}

// moveScheduled publishes scheduled events when they become due.
func (w *Worker) moveScheduled(ctx context.Context, db *database, p *poller.Poller) {
	select {
	case <-p.Started():
		mover := scheduled.Mover{DB: db.Pool, Wake: p.Wake, Log: w.cfg.Log}
		mover.Run(ctx, p.ActingKeeper)
	case <-ctx.Done():
	}
}

// signalReady closes w.ready once the worker listens, knows whether it is an owner or a standby,
// and has made its first attempt to write its status row (see [health.Monitor.Report]). It logs
// "ready" first, so that the line precedes whatever the service does next.
func (w *Worker) signalReady(ctx context.Context, p *poller.Poller, reported <-chan struct{}) {
	for _, condition := range []<-chan struct{}{w.listening, p.Started(), reported} {
		select {
		case <-condition:
		case <-ctx.Done():
			return
		}
	}
	var subscribers []string
	for _, name := range w.dispatcher.Subscribers() {
		subscribers = append(subscribers, groups.Stored(w.cfg.Group, name))
	}
	w.cfg.Log.Info().Str("group", w.cfg.Group).Strs("subscribers", subscribers).Msg("ready")
	close(w.ready)
}
