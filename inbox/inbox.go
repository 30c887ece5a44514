package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lib/logging"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/internal/pg/pgusable"
	"github.com/outbox/outbox/internal/publish"
	"github.com/outbox/outbox/sink/cloudevent"
)

// DefaultMaxBytes is the default of [Config].MaxBytes: 32 MiB.
const DefaultMaxBytes = 32 << 20

const (
	// maxStatementEvents and maxStatementBytes limit one INSERT. An event that is larger than
	// maxStatementBytes is inserted alone.
	maxStatementEvents = 1000
	maxStatementBytes  = 16 << 20
	// storeTimeout limits one statement. It is shorter than the default timeout of a webhook sink.
	storeTimeout = 20 * time.Second
)

// Config configures an [Inbox].
type Config struct {
	// DB is the service's database, usually a *pgxpool.Pool. The inbox uses one connection at a
	// time. Required.
	DB outbox.Querier

	// Secrets verify the senders' signatures, as specified by Standard Webhooks. A secret is
	// "whsec_" followed by the key in base64. A signature by any secret is accepted, which allows
	// rotation. One string can hold several secrets, separated by white space.
	//
	// [Inbox.ServeHTTP] needs Secrets, SecretFiles or CallersAuthenticated. Without one of them, it
	// responds with 503, and stores nothing.
	Secrets []string

	// SecretFiles are the paths of files with additional secrets. They are read for each request.
	// While a file is missing or invalid, its last valid content stays in use.
	SecretFiles []string

	// CallersAuthenticated declares that your program lets only trusted senders reach the inbox,
	// for example through its own login or mutual TLS. The inbox then needs no secret. If it has
	// one, it still requires a signature.
	CallersAuthenticated bool

	// MaxBytes is the maximum size of a request body. A larger request is rejected with 413.
	// Defaults to 32 MiB.
	MaxBytes int64

	// Log records rejected requests and events, and the start and end of database failures. The
	// zero value sends warnings and errors to slog.Default().
	Log zerolog.Logger
}

// Inbox stores events that arrive over HTTP or from a broker. It is safe for concurrent use.
//
// Concurrent requests share a commit (group commit): events that arrive during one commit are
// queued for the next. An idle inbox stores an event without delay.
type Inbox struct {
	db publish.Query
	// fallbackDB is db with Outbox's isolation level and without the pool's timeouts.
	fallbackDB publish.Query
	// resetPool closes the pool's connections, if the pool supports that.
	resetPool func()
	secrets   secretfile.Keys
	maxBytes  int64
	log       zerolog.Logger
	// loggedStatuses rate-limits the logging of unauthenticated requests.
	loggedStatuses repeats.Log
	// authenticates is true if the inbox has a secret, or the program authenticates the callers.
	authenticates bool
	logNoSecret   sync.Once

	mu    sync.Mutex
	queue []entry
	// storing is true while a goroutine runs drainQueue.
	storing bool
	// failing is true if the last commit failed. Only drainQueue uses it, without the lock.
	failing bool
}

// submission tracks the events of one request or broker batch, while the caller waits for them. Its
// events can be spread over several commits.
type submission struct {
	// refused holds, for each event, the reason why it can never be stored, or nil.
	refused []error
	// err is a temporary failure, after which the sender must retry.
	err error
	// remaining counts the entries that have not been processed yet.
	remaining int
	// done is closed when remaining reaches zero.
	done chan struct{}
}

// entry is a queued event.
type entry struct {
	row        *row
	submission *submission
	index      int // the event's position in submission.refused
}

// New returns an inbox, or an error that lists every problem with cfg. It does not connect to the
// database.
func New(cfg Config) (*Inbox, error) {
	cfg.Log = logging.OrDefault(cfg.Log)
	secrets, err := secretfile.OpenKeys(cfg.Secrets, cfg.SecretFiles, cfg.Log)
	if len(cfg.Secrets) > 0 && strings.TrimSpace(strings.Join(cfg.Secrets, "")) == "" {
		// Blank secrets must not turn authentication off.
		err = errors.Join(err, errors.New("the secrets are empty"))
	}
	if pgusable.IsNil(cfg.DB) {
		err = errors.Join(err, errors.New("DB is required"))
	}
	if cfg.MaxBytes < 0 {
		err = errors.Join(err, errors.New("MaxBytes must not be negative"))
	}
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}

	resetPool := func() {}
	if pool, ok := cfg.DB.(interface{ Reset() }); ok {
		resetPool = pool.Reset
	}
	fallbackDB := cfg.DB
	if db, ok := cfg.DB.(eventsdb.DBTX); ok {
		fallbackDB = pgsession.Statements(db)
	}
	return &Inbox{
		db:         publish.OnPGX(cfg.DB),
		fallbackDB: publish.OnPGX(fallbackDB),
		resetPool:  resetPool,
		secrets:    secrets,
		maxBytes:   cmp.Or(cfg.MaxBytes, DefaultMaxBytes),
		log:        cfg.Log,

		authenticates: cfg.CallersAuthenticated || len(secrets.Now()) > 0,
	}, nil
}

// store queues events and waits for their commit. refused[n] is the reason why events[n] can never
// be stored, or nil. A non-nil err means that the sender must retry.
//
// The fingerprints of a signed request (see verify) are attached only to its first valid event. If
// the request is stored in part, its retry must still be able to store the rest.
func (i *Inbox) store(ctx context.Context, events []*cloudevent.Event, fingerprints ...string) (refused []error, err error) {
	s := &submission{refused: make([]error, len(events)), done: make(chan struct{})}
	entries := make([]entry, 0, len(events))
	for n, e := range events {
		if r, problems := newRow(e, -1); problems != nil {
			s.refused[n] = &outbox.InvalidMessageError{Fields: problems}
		} else {
			entries = append(entries, entry{r, s, n})
		}
	}
	s.remaining = len(entries)
	if s.remaining == 0 {
		return s.refused, nil
	}

	entries[0].row.fingerprints = fingerprints
	i.mu.Lock()
	i.queue = append(i.queue, entries...)
	if !i.storing {
		i.storing = true
		go i.drainQueue()
	}
	i.mu.Unlock()

	select {
	case <-s.done:
		return s.refused, s.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// drainQueue commits one batch after another until the queue is empty.
func (i *Inbox) drainQueue() {
	for batch := i.nextBatch(); len(batch) > 0; batch = i.nextBatch() {
		if slices.ContainsFunc(batch, func(e entry) bool { return e.submission.err == nil }) {
			err := i.commit(context.Background(), batch)
			i.recordCommit(err)
		}
		for _, e := range batch {
			e.submission.remaining--
			if e.submission.remaining == 0 {
				close(e.submission.done)
			}
		}
	}
}

// recordCommit records the result of a commit, and logs when commits start or stop failing.
func (i *Inbox) recordCommit(err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		// After a failover or a changed default, only new connections can write again.
		i.resetPool()
	}
	if failing := err != nil; failing != i.failing {
		i.failing = failing
		if failing {
			i.log.Warn().Err(err).Msg("inbox_failing: senders are asked to try again")
		} else {
			i.log.Info().Msg("inbox_recovered")
		}
	}
}

// nextBatch removes the entries for the next statement from the queue. If the queue is empty, it
// clears i.storing, and the caller must exit.
func (i *Inbox) nextBatch() []entry {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := 0
	bytes := 0
	for n < min(len(i.queue), maxStatementEvents) {
		bytes += len(i.queue[n].row.payload)
		if n > 0 && bytes > maxStatementBytes {
			break
		}
		n++
	}
	n = independentPrefix(i.queue[:n])

	batch := i.queue[:n:n]
	i.queue = i.queue[n:]
	if len(i.queue) == 0 {
		i.queue = nil
	}
	i.storing = n > 0
	return batch
}
