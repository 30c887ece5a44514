// Package inbox receives events of other services, and stores them in the service's own
// events.outbox. There its own worker handles them: in order, with retries and dead letters, and
// exactly once with [outbox.TypedTx].
//
// [New] returns an http.Handler that a webhook sink delivers to. [Inbox.Consume] reads from a
// broker. [Receive] stores events in a transaction of yours. What was received before is left out.
package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/internal/lib/secretfile"
	"github.com/outbox/outbox/internal/pg/errtext"
	"github.com/outbox/outbox/internal/pg/insert"
	"github.com/outbox/outbox/internal/pg/pgsession"
	"github.com/outbox/outbox/sink/cloudevent"
)

// DefaultMaxBytes is the default of [Config].MaxBytes: 32 MiB.
const DefaultMaxBytes = 32 << 20

const (
	// maxEvents and maxStatementBytes bound one statement. A larger event has one for itself.
	maxEvents         = 1000
	maxStatementBytes = 16 << 20
	// storeTimeout bounds a statement. It is shorter than a sender waits for an answer.
	storeTimeout = 20 * time.Second
)

// Config configures an [Inbox].
type Config struct {
	// DB is the service's database: a *pgxpool.Pool. The inbox uses one connection at a time.
	// Required.
	DB outbox.Querier

	// Secrets are those with which senders sign (Standard Webhooks): "whsec_" and the key in
	// base64. With several, senders can change theirs one after the other. One string can hold
	// several, separated by white space. Without any, the inbox accepts events from everybody who
	// can reach it.
	Secrets []string

	// SecretFiles name files with further secrets. They are read for each request. While a file is
	// missing or invalid, its last valid content stays in use.
	SecretFiles []string

	// MaxBytes is the largest body of a request. A larger one is refused for good, with 413.
	// Defaults to 32 MiB.
	MaxBytes int64

	// Log says what was refused, and when the database does not take events or does again. The zero
	// value logs nothing.
	Log zerolog.Logger
}

// Inbox stores events that come over HTTP or from a broker. Events that come at the same time share
// a commit: while one is under way, the next gather. An event that comes alone waits for nobody.
type Inbox struct {
	db       insert.Query
	again    insert.Query // db, with our isolation level and without timeouts
	reset    func()       // closes the pool's connections
	secrets  secretfile.Keys
	maxBytes int64
	log      zerolog.Logger
	refused  repeats.Log // statuses of refusals

	mu      sync.Mutex
	waiting []entry
	storing bool // a goroutine stores what is waiting
	failing bool // only that goroutine uses it
}

// delivery is events that somebody waits for.
type delivery struct {
	refused []error // why an event can never be stored, by its place; nil: it is stored
	failed  error   // why some could not be stored now
	left    int
	stored  chan struct{} // closed when none is left
}

// entry is an event of a delivery.
type entry struct {
	row *row
	of  *delivery
	at  int
}

// New returns an inbox, or everything that is wrong with cfg. It does not connect.
func New(cfg Config) (*Inbox, error) {
	secrets, err := secretfile.OpenKeys(cfg.Secrets, cfg.SecretFiles, cfg.Log)
	if len(cfg.Secrets) > 0 && strings.TrimSpace(strings.Join(cfg.Secrets, "")) == "" {
		err = errors.Join(err, errors.New("the secrets are empty")) // everybody could send events
	}
	if cfg.DB == nil {
		err = errors.Join(err, errors.New("DB is required"))
	}
	if cfg.MaxBytes < 0 {
		err = errors.Join(err, errors.New("MaxBytes must not be negative"))
	}
	if err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	if cfg.MaxBytes == 0 {
		cfg.MaxBytes = DefaultMaxBytes
	}
	reset := func() {}
	if pool, ok := cfg.DB.(interface{ Reset() }); ok {
		reset = pool.Reset
	}
	again := cfg.DB
	if db, ok := cfg.DB.(eventsdb.DBTX); ok {
		again = pgsession.Statements(db)
	}
	return &Inbox{db: insert.OnPGX(cfg.DB), again: insert.OnPGX(again), reset: reset, secrets: secrets, maxBytes: cfg.MaxBytes, log: cfg.Log}, nil
}

// store returns for each event nil, or why it can never be stored. An error says that some are not
// stored now. The fingerprints of a signed request go with its first event only: the others may
// have to come again.
func (i *Inbox) store(ctx context.Context, events []*cloudevent.Event, fingerprints ...string) (refused []error, err error) {
	d := &delivery{refused: make([]error, len(events)), stored: make(chan struct{})}
	entries := make([]entry, 0, len(events))
	for n, e := range events {
		if r, problems := newRow(e, -1); problems != nil {
			d.refused[n] = &outbox.InvalidMessageError{Fields: problems}
		} else {
			entries = append(entries, entry{r, d, n})
		}
	}
	d.left = len(entries)
	if d.left == 0 {
		return d.refused, nil
	}
	entries[0].row.fingerprints = fingerprints
	i.mu.Lock()
	i.waiting = append(i.waiting, entries...)
	if !i.storing {
		i.storing = true
		go i.storeWaiting()
	}
	i.mu.Unlock()
	select {
	case <-d.stored:
		return d.refused, d.failed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// storeWaiting stores what is waiting, until nothing is.
func (i *Inbox) storeWaiting() {
	for batch := i.next(); len(batch) > 0; batch = i.next() {
		if slices.ContainsFunc(batch, func(e entry) bool { return e.of.failed == nil }) {
			i.report(i.commit(context.Background(), batch))
		}
		for _, e := range batch {
			e.of.left--
			if e.of.left == 0 {
				close(e.of.stored)
			}
		}
	}
}

// report takes in how a commit has ended, and logs a change.
func (i *Inbox) report(err error) {
	if errtext.SQLState(err) == errtext.ReadOnlyTransaction {
		i.reset() // it may be a standby now, or writable again for new connections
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

// next takes the events of the next statement. If there are none, storeWaiting ends.
func (i *Inbox) next() []entry {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := 0
	bytes := 0
	for n < min(len(i.waiting), maxEvents) && (n == 0 || bytes+len(i.waiting[n].row.payload) <= maxStatementBytes) {
		bytes += len(i.waiting[n].row.payload)
		n++
	}
	n = independent(i.waiting[:n])
	batch := i.waiting[:n:n]
	i.waiting = i.waiting[n:]
	if len(i.waiting) == 0 {
		i.waiting = nil
	}
	i.storing = n > 0
	return batch
}
