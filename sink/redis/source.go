package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/pause"
	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

const (
	// consumer is the consumer name of all replicas of a service. Sharing it lets one replica read
	// the entries that another has left unacknowledged.
	consumer = "outbox"
	// scanInterval is the minimum time between scans for new streams. A scan visits all keys, so
	// the interval grows if scans are slow.
	scanInterval = 5 * time.Second
	// clusterPollInterval is the delay after a poll of a cluster that returned no entries.
	clusterPollInterval = 50 * time.Millisecond
)

// reader implements [message.Reader] with a Redis consumer group.
//
// Redis lists an entry as pending from its delivery until its acknowledgement. After each read, the
// reader checks that the new entries are the only pending ones. If not, older entries may be
// pending from another replica or from before a restart. To keep the order, the reader then reads
// the pending entries from the start.
type reader struct {
	redis *redisSink
	group string
	log   zerolog.Logger
	conn  *connection // nil before the first Connect
	gaps  gapDetector

	// loggedMismatches and loggedForbidden suppress repeated warnings about skipped streams.
	loggedMismatches map[string]bool
	loggedForbidden  repeats.Log

	streams    []string
	nextScanAt time.Time
	hasPending map[string]bool     // the streams that may have older pending entries
	unacked    map[string][]string // the entry ids of the last batch, by stream
}

func receive(a *sink.Address, configure func(*client.UniversalOptions)) (sink.Source, error) {
	redis, err := open(a, "", configure)
	if err != nil {
		return nil, err
	}
	r := &reader{
		redis:            redis,
		group:            a.Group,
		log:              a.Log,
		gaps:             gapDetector{group: a.Group, log: a.Log, position: make(map[string]int64)},
		loggedMismatches: make(map[string]bool),
	}
	return message.NewSource(a, "ce_", r), nil
}

// Connect reconnects, finds the streams, and creates the consumer group where it is missing.
func (r *reader) Connect(ctx context.Context) error {
	if r.conn != nil {
		r.redis.connector.release(r.conn, true)
	}
	var err error
	r.conn, err = r.redis.connector.acquire(ctx)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", r.redis.name, sink.Broken(err))
	}
	r.streams = nil
	r.hasPending = make(map[string]bool)
	return r.findStreams(ctx)
}

// findStreams joins the matching streams that the reader does not read yet, and schedules the next
// scan.
func (r *reader) findStreams(ctx context.Context) error {
	began := time.Now()
	names, err := r.scan(ctx)
	if err != nil {
		return r.wrapError(err)
	}

	known := make(map[string]bool)
	for _, name := range r.streams {
		known[name] = true
	}
	for _, name := range names { // a scan can return a key twice
		if known[name] {
			continue
		}
		err := r.join(ctx, name)
		switch {
		case client.HasErrorPrefix(err, "NOPERM") && name != r.redis.stream.Pattern("*"):
			// Skip a forbidden stream that only matches a wildcard. The next scan tries it again.
			if !r.loggedForbidden.Lately(name, time.Now()) {
				r.log.Warn().Str("stream", name).Err(err).Msg("stream_left_out: the user may not read it")
			}
			continue
		case err != nil:
			return r.wrapError(err)
		}
		known[name] = true
		r.hasPending[name] = true
		r.streams = append(r.streams, name)
	}
	r.nextScanAt = time.Now().Add(max(scanInterval, 100*time.Since(began)))
	return nil
}

// scan returns the names of the streams that match the address.
func (r *reader) scan(ctx context.Context) (names []string, err error) {
	pattern := r.redis.stream.Pattern("*")
	if !strings.Contains(pattern, "*") {
		return []string{pattern}, nil
	}
	var mu sync.Mutex
	err = r.conn.eachPrimary(ctx, func(ctx context.Context, server *client.Client) error {
		mu.Lock()
		defer mu.Unlock()
		keys := server.ScanType(ctx, 0, pattern, 1000, "stream").Iterator()
		for key := range keys.Vals(ctx) {
			// In Redis, * also matches dots, but a placeholder stands for one level of the name.
			if strings.Count(key, ".") == strings.Count(pattern, ".") {
				names = append(names, key)
			} else if !r.loggedMismatches[key] {
				r.loggedMismatches[key] = true
				r.log.Warn().Str("stream", key).Str("pattern", pattern).Msg("stream_left_out: * stands for one part of a name")
			}
		}
		return keys.Err()
	})
	return names, err
}

// join creates the consumer group, and claims the pending entries of consumers with other names. If
// the group already exists, the server's reason for not creating it is ignored: the user may not
// have the permission, or the memory may be full.
func (r *reader) join(ctx context.Context, stream string) error {
	createErr := r.conn.XGroupCreateMkStream(ctx, stream, r.group, "0").Err()
	if createErr != nil && !isServerError(createErr) {
		return createErr
	}
	pending, err := r.conn.XPending(ctx, stream, r.group).Result()
	if client.HasErrorPrefix(err, "NOGROUP") && createErr != nil {
		return fmt.Errorf("create the group %s of the stream %s: %w", r.group, stream, createErr)
	}
	if err != nil {
		return err
	}

	r.gaps.begin(stream, queryStreamInfo(ctx, r.conn, stream), createErr == nil)
	if pending.Count == pending.Consumers[consumer] {
		return nil
	}
	for start := "0-0"; ; {
		_, next, err := r.conn.XAutoClaimJustID(ctx, &client.XAutoClaimArgs{
			Stream:   stream,
			Group:    r.group,
			Consumer: consumer,
			Start:    start,
			Count:    1000,
		}).Result()
		if err != nil || next == "0-0" {
			return err
		}
		start = next
	}
}

// Next reads pending entries if there may be any, and new entries otherwise.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	r.unacked = make(map[string][]string)
	if time.Now().After(r.nextScanAt) {
		if err := r.findStreams(ctx); err != nil {
			return err
		}
	}
	if len(r.hasPending) > 0 {
		return r.readPending(ctx, b)
	}
	if len(r.streams) == 0 {
		r.nextScanAt = time.Time{} // the next call scans again
		return pause.For(ctx, message.IdleWait)
	}

	streams, err := r.read(ctx, r.streams, ">", message.IdleWait)
	if err != nil || len(streams) == 0 {
		return err
	}

	// Pass the new entries on only if no others are pending: see [reader].
	pending := make([]*client.XPendingCmd, len(streams))
	infos := make([]streamInfo, len(streams))
	pipeline := r.conn.Pipeline()
	for i, s := range streams {
		pending[i] = pipeline.XPending(ctx, s.Stream, r.group)
		infos[i] = queryStreamInfo(ctx, pipeline, s.Stream)
	}
	_, err = pipeline.Exec(ctx) // only XPENDING must succeed; XINFO may be forbidden
	for i, s := range streams {
		if pending[i].Err() != nil || pending[i].Val() == nil {
			return r.wrapError(cmp.Or(pending[i].Err(), err))
		}
		r.gaps.check(s, infos[i])
		if p := pending[i].Val(); p.Count == int64(len(s.Messages)) && p.Lower == s.Messages[0].ID {
			r.add(b, s)
		} else {
			r.hasPending[s.Stream] = true
		}
	}
	return nil
}

// readPending reads entries that were delivered to the group, but not acknowledged.
func (r *reader) readPending(ctx context.Context, b *message.Batch) error {
	older, err := r.read(ctx, slices.Collect(maps.Keys(r.hasPending)), "0", -1)
	if err != nil {
		return err
	}
	for _, s := range older {
		if len(s.Messages) == 0 {
			delete(r.hasPending, s.Stream)
		}
		r.add(b, s)
	}
	return nil
}

// read runs XREADGROUP. from is ">" for new entries, or "0" for pending ones. If block is negative,
// the command does not wait.
func (r *reader) read(ctx context.Context, streams []string, from string, block time.Duration) ([]client.XStream, error) {
	count := int64(max(10, message.MaxBatch/len(streams))) // entries per stream
	if r.conn.cluster != nil && len(streams) > 1 {
		return r.poll(ctx, streams, from, count)
	}
	args := slices.Concat(streams, slices.Repeat([]string{from}, len(streams)))
	answer := make(chan *client.XStreamSliceCmd, 1)
	go func() { // the client does not stop waiting when ctx ends
		answer <- r.conn.XReadGroup(ctx, &client.XReadGroupArgs{
			Group: r.group, Consumer: consumer, Streams: args, Block: block, Count: count,
		})
	}()
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case a := <-answer:
		if errors.Is(a.Err(), client.Nil) {
			return nil, nil
		}
		if a.Err() != nil {
			return nil, r.wrapError(a.Err())
		}
		return a.Val(), nil
	}
}

// poll reads each stream of a cluster with a separate, non-blocking command. One command cannot
// wait for keys in several hash slots.
func (r *reader) poll(ctx context.Context, streams []string, from string, count int64) (got []client.XStream, _ error) {
	answers := make([]*client.XStreamSliceCmd, len(streams))
	pipeline := r.conn.Pipeline()
	for i, stream := range streams {
		answers[i] = pipeline.XReadGroup(ctx, &client.XReadGroupArgs{
			Group:    r.group,
			Consumer: consumer,
			Streams:  []string{stream, from},
			Block:    -1,
			Count:    count,
		})
	}
	_, _ = pipeline.Exec(ctx) // the error of each command is checked below
	for _, answer := range answers {
		if err := answer.Err(); err != nil && !errors.Is(err, client.Nil) {
			return nil, r.wrapError(err)
		}
		got = append(got, answer.Val()...)
	}
	if len(got) == 0 {
		time.Sleep(clusterPollInterval)
	}
	return got, nil
}

func (r *reader) add(b *message.Batch, s client.XStream) {
	for _, entry := range s.Messages {
		r.unacked[s.Stream] = append(r.unacked[s.Stream], entry.ID)
		m := &cloudevent.Message{
			Place:   "entry " + entry.ID + " of the stream " + s.Stream,
			Headers: make([]cloudevent.Header, 0, len(entry.Values)),
		}
		for name, value := range entry.Values {
			text, _ := value.(string)
			if name == "data" {
				m.Body = []byte(text)
			} else {
				m.Headers = append(m.Headers, cloudevent.Header{Name: name, Value: text})
			}
		}
		_ = b.AddMessage(m)
	}
}

// Confirm acknowledges the entries.
func (r *reader) Confirm(ctx context.Context) error {
	_, err := r.conn.Pipelined(ctx, func(p client.Pipeliner) error {
		for stream, ids := range r.unacked {
			p.XAck(ctx, stream, r.group, ids...)
		}
		return nil
	})
	if err != nil {
		return r.wrapError(err)
	}
	return nil
}

func (r *reader) wrapError(err error) error {
	return fmt.Errorf("receive from %s: %w", r.redis.name, sink.Broken(err))
}

func (r *reader) Close() { r.redis.Close() }
