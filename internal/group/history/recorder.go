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

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lib/groups"
	"github.com/outbox/outbox/internal/pg/eventsdb"
	"github.com/outbox/outbox/internal/pg/pagesize"
	"github.com/outbox/outbox/internal/pg/pgsession"
)

const (
	// interval is how often failed attempts are written. The first of each interval is written at
	// once, because a crash loses the queued ones, and a dead letter has no other count of them.
	interval = time.Second
	// statsEvery is the number of intervals between two writes of the minute's statistics.
	statsEvery = 5
	// writeTimeout bounds one write.
	writeTimeout = 5 * time.Second
	// pruneBatchSize is the maximum number of rows that pruneReceived deletes per interval.
	pruneBatchSize = 10_000
	// maxSeen is the maximum number of distinct typeUsage values that are kept in memory.
	maxSeen = 2000
)

// Config configures a [Recorder]. All fields except Group, Schedules, Leads and Log are required.
type Config struct {
	DB eventsdb.DBTX
	// Group is the worker's group. The recorder receives subscriber names without the group prefix,
	// and stores them with it.
	Group string
	// Ahead returns how far the database's clock is ahead of this machine's.
	Ahead func() time.Duration
	// Away returns the subscribers whose receivers are unavailable, and since when.
	Away func() map[string]Away
	// Schedules holds each subscriber's retry schedule. They are written with the statistics, and
	// when Leads first reports that the worker leads its group.
	Schedules map[string]dispatch.Schedule
	Leads     func() bool
	// Audience returns the subscribers that receive events of the given type.
	Audience func(eventType string) []string
	Log      zerolog.Logger
}

// Recorder collects one worker's history in memory, and writes it in the background. Create one
// with [New].
type Recorder struct {
	cfg    Config
	worker uuid.UUID
	failed chan struct{} // signals a queued attempt

	attemptsSize, pruneSize pagesize.Limit

	mu          sync.Mutex
	pending     Minute // the statistics that writeMinute has not collected yet
	changed     bool   // true if writeMinute has something to write
	attempts    []attempt
	stackBytes  int                // the total size of the stack traces in attempts
	dropped     int                // the number of attempts lost to a full queue
	failures    map[string]Away    // each subscriber's latest failure, with Since unset
	seen        map[typeUsage]bool // true once the usage has been written
	storedNames map[string]string  // storedName's cache, which avoids an allocation per call

	// The remaining fields belong to the goroutine of Run.
	minute       time.Time // the start of the current minute
	totals       Minute    // the statistics of the current minute so far
	hour         time.Time // the hour of the last cleanup
	needsPruning bool      // true if pruneReceived may have more rows to delete
	failing      bool
	led          bool // true if the schedules were written since the worker became the leader
}

// typeUsage is a combination of attributes with which an event type has been seen.
type typeUsage struct {
	eventType, aggregateType, publisher string
	version                             int
}

// New returns a recorder. Nothing is written before [Recorder.Run].
func New(cfg Config) *Recorder {
	return &Recorder{
		cfg:         cfg,
		worker:      uuid.New(),
		failed:      make(chan struct{}, 1),
		seen:        make(map[typeUsage]bool),
		storedNames: make(map[string]string),
		failures:    make(map[string]Away),
	}
}

// Called records a handler call. It is on the worker's hot path.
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
	r.pending.addCall(e.Type, c.Subscriber, c.Took, failed)
	if e.Attempt <= 1 && c.Subscriber != "" {
		if r.pending.Age == nil {
			r.pending.Age = make(Histogram)
		}
		r.pending.Age.Add(ended.Add(-c.Took).Sub(e.OccurredAt))
	}
	u := typeUsage{e.Type, e.AggregateType, cmp.Or(e.Metadata.Publisher, e.Metadata.Source), e.Version}
	if _, known := r.seen[u]; !known && len(r.seen) < maxSeen {
		r.seen[u] = false
	}
	if failed {
		r.failures[c.Subscriber] = Away{Reason: c.Error, Event: e.ID, Aggregate: e.AggregateID}
	}
}

// storedName returns the subscriber's name with its group prefix. The caller must hold r.mu.
func (r *Recorder) storedName(subscriber string) string {
	name, known := r.storedNames[subscriber]
	if !known {
		name = groups.Stored(r.cfg.Group, subscriber)
		r.storedNames[subscriber] = name
	}
	return name
}

// Published records that n events were marked as published.
func (r *Recorder) Published(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending.Published += int64(n)
	r.changed = r.changed || n > 0
}

// Run writes the history periodically until ctx ends, and then flushes it once more.
func (r *Recorder) Run(ctx context.Context) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	firstFailure := r.failed
	for n := 0; ; {
		select {
		case <-ctx.Done():
			r.write(context.WithoutCancel(ctx), true)
			return
		case <-firstFailure:
			firstFailure = nil
			r.write(ctx, false)
		case <-tick.C:
			n++
			select {
			case <-r.failed: // This write takes those attempts.
			default:
			}
			firstFailure = r.failed
			r.write(ctx, n%statsEvery == 0)
		}
	}
}

// write writes the queued attempts, and the minute's statistics if includeStats is true. An idle
// worker writes nothing.
func (r *Recorder) write(ctx context.Context, includeStats bool) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	err := r.writeAttempts(ctx)
	leads := r.cfg.Leads != nil && r.cfg.Leads()
	if err == nil && leads && !r.led {
		err = r.writeSchedules(ctx)
	}
	r.led = leads && err == nil
	if err == nil && includeStats {
		err = r.writeMinute(ctx)
	}
	if err == nil && r.needsPruning {
		err = r.pruneReceived(ctx)
	}

	switch {
	case errors.Is(ctx.Err(), context.Canceled):
	case err != nil && !r.failing:
		r.cfg.Log.Warn().Err(err).Msg("history_failing: failed attempts and rates are not recorded; events are delivered as before")
		r.failing = true
	case err == nil && r.failing && includeStats: // Otherwise writeMinute may still be failing.
		r.cfg.Log.Info().Msg("history_recovered")
		r.failing = false
	}
}

// writeMinute writes the current minute's statistics and any new event types. Once an hour it also
// starts the cleanup of old history.
func (r *Recorder) writeMinute(ctx context.Context) error {
	r.mu.Lock()
	pending := r.pending
	changed := r.changed
	fresh := r.unwritten()
	r.pending = Minute{}
	r.changed = false
	r.mu.Unlock()

	now := time.Now().Add(r.cfg.Ahead())
	if minute := now.Truncate(time.Minute); !minute.Equal(r.minute) {
		r.minute = minute
		r.totals = Minute{}
	}
	if !changed {
		return nil
	}

	r.totals.Merge(pending)
	r.totals.Away = r.unavailableReceivers()
	q := eventsdb.New(r.cfg.DB)
	err := r.writeCounts(ctx, q)
	if pgsession.Untranslatable(err) {
		for name, away := range r.totals.Away {
			away.Reason = pgsession.Escaped(away.Reason)
			r.totals.Away[name] = away
		}
		err = r.writeCounts(ctx, q)
	}
	if err == nil {
		err = r.writeSchedules(ctx)
	}
	if err != nil {
		r.markChanged()
		return fmt.Errorf("record the minute's statistics: %w", err)
	}
	if err := r.writeTypes(ctx, q, fresh); err != nil {
		r.markChanged()
		return fmt.Errorf("record event types: %w", err)
	}

	if hour := now.Truncate(time.Hour); !hour.Equal(r.hour) {
		r.hour = hour
		r.needsPruning = true
		r.resetSeenTypes() // Types that are still in use are written again, so they do not expire.
		return q.ForgetMinutes(ctx)
	}
	return nil
}

func (r *Recorder) writeSchedules(ctx context.Context) error {
	stored := make(map[string]dispatch.Schedule)
	for subscriber, schedule := range r.cfg.Schedules {
		stored[groups.Stored(r.cfg.Group, subscriber)] = schedule
	}
	text, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	return eventsdb.New(r.cfg.DB).RecordRetrySchedules(ctx, text)
}

// markChanged makes the next writeMinute repeat a failed write, even without new activity.
func (r *Recorder) markChanged() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changed = true
}

// unavailableReceivers returns the current outages with their latest errors, by stored name.
func (r *Recorder) unavailableReceivers() map[string]Away {
	outages := r.cfg.Away()
	stored := make(map[string]Away)
	r.mu.Lock()
	defer r.mu.Unlock()
	for subscriber, away := range outages {
		name := r.storedName(subscriber)
		latest := r.failures[name]
		latest.Since = away.Since
		latest.Paused = away.Paused
		stored[name] = latest
	}
	return stored
}

func (r *Recorder) writeCounts(ctx context.Context, q *eventsdb.Queries) error {
	counts, err := json.Marshal(r.totals)
	if err != nil {
		return err
	}
	return q.RecordMinute(ctx, eventsdb.RecordMinuteParams{Minute: pgtype.Timestamptz{Time: r.minute, Valid: true}, Worker: r.worker, Counts: counts})
}

// pruneReceived deletes one batch of expired rows from events.outbox_received, which the inbox uses
// to detect duplicates.
func (r *Recorder) pruneReceived(ctx context.Context) error {
	size := r.pruneSize.Next(pruneBatchSize)
	n, err := eventsdb.New(r.cfg.DB).ForgetReceived(ctx, int32(size))
	smaller := r.pruneSize.Record(err)
	r.needsPruning = smaller || n >= int64(size)
	if err != nil {
		return fmt.Errorf("prune received events: %w", err)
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

// unwritten returns the type usages that have not been written yet. The caller must hold r.mu.
func (r *Recorder) unwritten() (fresh []typeUsage) {
	for u, written := range r.seen {
		if !written {
			fresh = append(fresh, u)
		}
	}
	return fresh
}

func (r *Recorder) writeTypes(ctx context.Context, q *eventsdb.Queries, fresh []typeUsage) error {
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

func (r *Recorder) typesOf(uses []typeUsage) (list []*seenType) {
	types := make(map[string]*seenType)
	for _, u := range uses {
		t := types[u.eventType]
		if t == nil {
			t = &seenType{
				EventType:   u.eventType,
				Publishers:  []string{},
				Subscribers: []string{},
				Group:       r.cfg.Group,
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
		t.Versions = append(t.Versions, min(u.version, math.MaxInt32)) // The column is 32-bit.
	}
	return list
}

func (r *Recorder) resetSeenTypes() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.seen)
}
