package history

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/db/eventsdb"
	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// interval is how often attempts are written, and every how many intervals the minute is.
	interval    = time.Second
	minuteEvery = 5
	// writeTimeout bounds one write.
	writeTimeout = 5 * time.Second
	// forgetAtOnce is how many received events are forgotten in an interval.
	forgetAtOnce = 10_000
	// maxSeen is how many different uses of event types the memory keeps.
	maxSeen = 2000
)

// Config says what a [Recorder] needs to know. All of it is required, except for Group and Log.
type Config struct {
	DB eventsdb.DBTX
	// Group is that of the worker. Subscribers come with local names, and are written with stored
	// ones.
	Group string
	// Ahead is how far the database's clock is ahead of this machine's.
	Ahead func() time.Duration
	// Away returns the subscribers whose receivers are away, and since when.
	Away func() map[string]Away
	// Retries are the delays between the attempts.
	Retries []time.Duration
	// Audience returns the subscribers that get events of a type.
	Audience func(eventType string) []string
	Log      zerolog.Logger
}

// Recorder writes down what one worker does. Make one with [New].
type Recorder struct {
	cfg    Config
	worker uuid.UUID

	attemptsSize, forgetSize pagesize.Limit

	mu         sync.Mutex
	now        Minute // what was counted since the last take
	changed    bool
	attempts   []attempt
	stackBytes int // of attempts
	dropped    int
	failures   map[string]Away   // the latest of each subscriber, without Since
	seen       map[use]bool      // false: to be written
	stored     map[string]string // by local name, so that a call allocates none

	// Only Run uses the rest.
	minute  time.Time
	so      Minute // of the minute that is being written
	hour    time.Time
	forgets bool // there may be received events to forget
	failing bool
}

// use is how an event type is used.
type use struct {
	eventType, aggregateType, publisher string
	version                             int
}

// New returns a recorder. Nothing is written before [Recorder.Run].
func New(cfg Config) *Recorder {
	return &Recorder{cfg: cfg, worker: uuid.New(), seen: make(map[use]bool), stored: make(map[string]string), failures: make(map[string]Away)}
}

// Called takes in a call of a handler. It is on the worker's hot path.
func (r *Recorder) Called(c dispatch.Call) {
	if c.Result == dispatch.ResultInterrupted {
		return
	}
	e := c.Event
	ended := time.Now().Add(r.cfg.Ahead())
	failed := c.Result != dispatch.ResultDelivered
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = true
	c.Subscriber = r.storedName(c.Subscriber)
	r.now.call(e.Type, c.Subscriber, c.Took, failed)
	if e.Attempt <= 1 && c.Subscriber != "" {
		if r.now.Age == nil {
			r.now.Age = make(Histogram)
		}
		r.now.Age.Add(ended.Add(-c.Took).Sub(e.OccurredAt))
	}
	u := use{e.Type, e.AggregateType, cmp.Or(e.Metadata.Publisher, e.Metadata.Source), e.Version}
	if _, known := r.seen[u]; !known && len(r.seen) < maxSeen {
		r.seen[u] = false
	}
	if failed {
		r.failures[c.Subscriber] = Away{Reason: c.Error, Event: e.ID, Aggregate: e.AggregateID}
	}
}

func (r *Recorder) storedName(subscriber string) string {
	name, known := r.stored[subscriber]
	if !known {
		name = groups.Stored(r.cfg.Group, subscriber)
		r.stored[subscriber] = name
	}
	return name
}

// Published takes in how many events were marked as published.
func (r *Recorder) Published(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now.Published += int64(n)
	r.changed = r.changed || n > 0
}

// Run writes until ctx ends, and then what is left.
func (r *Recorder) Run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for n := 1; ; n++ {
		select {
		case <-ctx.Done():
			r.write(context.WithoutCancel(ctx), true)
			return
		case <-tick.C:
			r.write(ctx, n%minuteEvery == 0)
		}
	}
}

// write writes what is new. An idle worker writes nothing.
func (r *Recorder) write(ctx context.Context, minute bool) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	err := r.writeAttempts(ctx)
	if err == nil && minute {
		err = r.writeMinute(ctx)
	}
	if err == nil && r.forgets {
		err = r.forgetReceived(ctx)
	}
	switch {
	case ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded), (err != nil) == r.failing:
	case err != nil:
		r.cfg.Log.Warn().Err(err).Msg("history_failing: failed attempts and rates are not written down; events are delivered as before")
		r.failing = true
	default:
		r.cfg.Log.Info().Msg("history_recovered")
		r.failing = false
	}
}

// writeMinute writes what has happened so far in this minute, and event types that are new.
func (r *Recorder) writeMinute(ctx context.Context) error {
	r.mu.Lock()
	since := r.now
	changed := r.changed
	fresh := r.unwritten()
	r.now = Minute{}
	r.changed = false
	r.mu.Unlock()

	now := time.Now().Add(r.cfg.Ahead())
	if minute := now.Truncate(time.Minute); !minute.Equal(r.minute) {
		r.minute = minute
		r.so = Minute{}
		for _, d := range r.cfg.Retries {
			r.so.Retries = append(r.so.Retries, d.Seconds())
		}
	}
	if !changed {
		return nil
	}
	r.so.Merge(since)
	r.so.Away = r.away()
	q := eventsdb.New(r.cfg.DB)
	err := r.writeCounts(ctx, q)
	if pgsession.Untranslatable(err) {
		for name, away := range r.so.Away {
			away.Reason = pgsession.Escaped(away.Reason)
			r.so.Away[name] = away
		}
		err = r.writeCounts(ctx, q)
	}
	if err != nil {
		r.writeAgain()
		return fmt.Errorf("write down the minute: %w", err)
	}
	if err := r.writeTypes(ctx, q, fresh); err != nil {
		r.writeAgain()
		return fmt.Errorf("write down event types: %w", err)
	}
	if hour := now.Truncate(time.Hour); !hour.Equal(r.hour) {
		r.hour = hour
		r.forgets = true
		r.forgetTypes() // those that are still used show that they are
		return q.ForgetMinutes(ctx)
	}
	return nil
}

// writeAgain makes the next write repeat one that has failed, also if nothing happens until then.
func (r *Recorder) writeAgain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = true
}

// away returns the receivers that are away, with their latest errors.
func (r *Recorder) away() map[string]Away {
	now := r.cfg.Away()
	stored := make(map[string]Away)
	r.mu.Lock()
	defer r.mu.Unlock()
	for subscriber, away := range now {
		name := r.storedName(subscriber)
		latest := r.failures[name]
		latest.Since = away.Since
		stored[name] = latest
	}
	return stored
}

func (r *Recorder) writeCounts(ctx context.Context, q *eventsdb.Queries) error {
	counts, err := json.Marshal(r.so)
	if err != nil {
		return err
	}
	return q.RecordMinute(ctx, eventsdb.RecordMinuteParams{Minute: pgtype.Timestamptz{Time: r.minute, Valid: true}, Worker: r.worker, Counts: counts})
}

// forgetReceived forgets some of the events that were received long ago. The next call goes on.
func (r *Recorder) forgetReceived(ctx context.Context) error {
	size := r.forgetSize.Of(forgetAtOnce)
	n, err := eventsdb.New(r.cfg.DB).ForgetReceived(ctx, int32(size))
	smaller := r.forgetSize.Note(err)
	r.forgets = smaller || n >= int64(size)
	if err != nil {
		return fmt.Errorf("forget received events: %w", err)
	}
	return nil
}

// seenType is a row of events.outbox_type, as one group sees it.
type seenType struct {
	Group          string   `json:"group"`
	EventType      string   `json:"event_type"`
	AggregateTypes []string `json:"aggregate_types"`
	Publishers     []string `json:"publishers"`
	Versions       []int    `json:"versions"`
	Subscribers    []string `json:"subscribers"`
}

// unwritten returns the uses of event types that are not written yet.
func (r *Recorder) unwritten() (fresh []use) {
	for u, written := range r.seen {
		if !written {
			fresh = append(fresh, u)
		}
	}
	return fresh
}

func (r *Recorder) writeTypes(ctx context.Context, q *eventsdb.Queries, fresh []use) error {
	if len(fresh) == 0 {
		return nil
	}
	text, err := json.Marshal(r.typesOf(fresh))
	if err == nil {
		err = q.RecordTypes(ctx, text)
	}
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range fresh {
		r.seen[u] = true
	}
	return nil
}

func (r *Recorder) typesOf(uses []use) (list []*seenType) {
	types := make(map[string]*seenType)
	for _, u := range uses {
		t := types[u.eventType]
		if t == nil {
			t = &seenType{
				EventType: u.eventType, AggregateTypes: []string{}, Publishers: []string{}, Versions: []int{},
				Subscribers: []string{}, Group: r.cfg.Group,
			}
			for _, subscriber := range r.cfg.Audience(u.eventType) {
				t.Subscribers = append(t.Subscribers, groups.Stored(r.cfg.Group, subscriber))
			}
			types[u.eventType] = t
			list = append(list, t)
		}
		t.AggregateTypes = append(t.AggregateTypes, u.aggregateType)
		if u.publisher != "" {
			t.Publishers = append(t.Publishers, u.publisher)
		}
		t.Versions = append(t.Versions, min(u.version, math.MaxInt32)) // the column has 32 bits
	}
	return list
}

func (r *Recorder) forgetTypes() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.seen)
}
