package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"
	"github.com/rs/zerolog"

	"github.com/outbox/outbox/internal/lib/repeats"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/cloudevent"
	"github.com/outbox/outbox/sink/message"
)

const (
	// consumer is the name of every replica. So Redis gives one what another has left behind.
	consumer = "outbox"
	// lookForStreams is how often the reader looks for new streams, or more seldom if that takes
	// long: Redis looks through all keys.
	lookForStreams = 5 * time.Second
	// pollPause is the time between two reads of a cluster that has nothing new.
	pollPause = 50 * time.Millisecond
)

// reader reads streams as a consumer group.
//
// Redis remembers which entries it has given to the group, until they are acknowledged. While those
// are exactly the ones that the reader has just got, they are next. Else others are older, of a
// replica or from before a restart, and the reader begins with the first of them.
type reader struct {
	redis *Sink
	group string
	log   zerolog.Logger
	conn  *connection // nil before the first Connect
	gaps  gaps

	foreign   map[string]bool // streams that the log has named as left out
	forbidden repeats.Log

	streams []string
	lookAt  time.Time           // when to look for new ones
	behind  map[string]bool     // streams of which older entries can be unconfirmed
	got     map[string][]string // the ids of the last batch, by stream
}

func receive(a *sink.Address, configure func(*client.UniversalOptions)) (sink.Source, error) {
	redis, err := open(a, "", configure)
	if err != nil {
		return nil, err
	}
	return message.NewSource(a, "ce_", &reader{redis: redis, group: a.Group, log: a.Log, foreign: make(map[string]bool), gaps: gaps{group: a.Group, log: a.Log, passed: make(map[string]int64)}}), nil
}

// Connect finds the streams, and creates the group where it is not there.
func (r *reader) Connect(ctx context.Context) error {
	if r.conn != nil {
		r.redis.servers.release(r.conn, true)
	}
	var err error
	r.conn, err = r.redis.servers.take(ctx)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", r.redis.name, sink.Broken(err))
	}
	r.streams = nil
	r.behind = make(map[string]bool)
	return r.findStreams(ctx)
}

func (r *reader) findStreams(ctx context.Context) error {
	began := time.Now()
	names, err := r.scan(ctx)
	if err != nil {
		return r.explain(err)
	}
	known := make(map[string]bool)
	for _, name := range r.streams {
		known[name] = true
	}
	for _, name := range names { // a scan can return a key twice
		if known[name] {
			continue
		}
		switch err := r.join(ctx, name); {
		case client.HasErrorPrefix(err, "NOPERM") && name != r.redis.stream.Pattern("*"): // the next look tries again
			if !r.forbidden.Lately(name, time.Now()) {
				r.log.Warn().Str("stream", name).Err(err).Msg("stream_left_out: the user may not read it")
			}
			continue
		case err != nil:
			return r.explain(err)
		}
		known[name] = true
		r.behind[name] = true
		r.streams = append(r.streams, name)
	}
	r.lookAt = time.Now().Add(max(lookForStreams, 100*time.Since(began)))
	return nil
}

// scan returns the streams that the address names.
func (r *reader) scan(ctx context.Context) (names []string, err error) {
	pattern := r.redis.stream.Pattern("*")
	if !strings.Contains(pattern, "*") {
		return []string{pattern}, nil
	}
	var mu sync.Mutex
	scan := func(ctx context.Context, server client.Cmdable) error {
		mu.Lock()
		defer mu.Unlock()
		keys := server.ScanType(ctx, 0, pattern, 1000, "stream").Iterator()
		for key := range keys.Vals(ctx) {
			if strings.Count(key, ".") == strings.Count(pattern, ".") { // for Redis, * matches dots too
				names = append(names, key)
			} else if !r.foreign[key] {
				r.foreign[key] = true
				r.log.Warn().Str("stream", key).Str("pattern", pattern).Msg("stream_left_out: * stands for one part of a name")
			}
		}
		return keys.Err()
	}
	if r.conn.cluster == nil {
		err = scan(ctx, r.conn)
	} else {
		err = r.conn.cluster.ForEachMaster(ctx, func(ctx context.Context, node *client.Client) error { return scan(ctx, node) })
	}
	return names, err
}

// join creates the group, and takes over what it has given to consumers of other names. If the
// group is there, it does not matter why the server refuses to create it: the user may lack the
// command, or the memory may be full.
func (r *reader) join(ctx context.Context, stream string) error {
	notCreated := r.conn.XGroupCreateMkStream(ctx, stream, r.group, "0").Err()
	if notCreated != nil && !answered(notCreated) {
		return notCreated
	}
	pending, err := r.conn.XPending(ctx, stream, r.group).Result()
	if client.HasErrorPrefix(err, "NOGROUP") && notCreated != nil {
		return fmt.Errorf("create the group %s of the stream %s: %w", r.group, stream, notCreated)
	}
	if err != nil {
		return err
	}
	r.gaps.begin(stream, askCounts(ctx, r.conn, stream), notCreated == nil)
	if pending.Count == pending.Consumers[consumer] {
		return nil
	}
	for start := "0-0"; ; {
		_, next, err := r.conn.XAutoClaimJustID(ctx, &client.XAutoClaimArgs{Stream: stream, Group: r.group, Consumer: consumer, Start: start, Count: 1000}).Result()
		if err != nil || next == "0-0" {
			return err
		}
		start = next
	}
}

// Next reads older entries first.
func (r *reader) Next(ctx context.Context, b *message.Batch) error {
	r.got = make(map[string][]string)
	if time.Now().After(r.lookAt) {
		if err := r.findStreams(ctx); err != nil {
			return err
		}
	}
	if len(r.behind) > 0 {
		return r.readOlder(ctx, b)
	}
	if len(r.streams) == 0 {
		select {
		case <-ctx.Done():
		case <-time.After(message.IdleWait):
			r.lookAt = time.Time{}
		}
		return ctx.Err()
	}
	news, err := r.read(ctx, r.streams, ">", message.IdleWait)
	if err != nil || len(news) == 0 {
		return err
	}
	pending := make([]*client.XPendingCmd, len(news))
	counted := make([]counts, len(news))
	asking := r.conn.Pipeline()
	for i, s := range news {
		pending[i] = asking.XPending(ctx, s.Stream, r.group)
		counted[i] = askCounts(ctx, asking, s.Stream)
	}
	_, err = asking.Exec(ctx) // the user may lack the right to the counts
	for i, s := range news {
		if pending[i].Err() != nil || pending[i].Val() == nil {
			return r.explain(cmp.Or(pending[i].Err(), err))
		}
		r.gaps.check(s, counted[i])
		if p := pending[i].Val(); p.Count == int64(len(s.Messages)) && p.Lower == s.Messages[0].ID {
			r.add(b, s)
		} else {
			r.behind[s.Stream] = true
		}
	}
	return nil
}

// readOlder reads what Redis has given to the group before.
func (r *reader) readOlder(ctx context.Context, b *message.Batch) error {
	var streams []string
	for name := range r.behind {
		streams = append(streams, name)
	}
	older, err := r.read(ctx, streams, "0", -1)
	if err != nil {
		return err
	}
	for _, s := range older {
		if len(s.Messages) == 0 {
			delete(r.behind, s.Stream)
		}
		r.add(b, s)
	}
	return nil
}

func (r *reader) read(ctx context.Context, streams []string, from string, block time.Duration) ([]client.XStream, error) {
	count := int64(max(10, message.MaxBatch/len(streams))) // of each
	if r.conn.cluster != nil && len(streams) > 1 {
		return r.poll(ctx, streams, from, count)
	}
	args := append([]string(nil), streams...)
	for range streams {
		args = append(args, from)
	}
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
			return nil, r.explain(a.Err())
		}
		return a.Val(), nil
	}
}

// poll reads each stream by a command of its own. No command can wait for keys of several slots.
func (r *reader) poll(ctx context.Context, streams []string, from string, count int64) (got []client.XStream, _ error) {
	answers := make([]*client.XStreamSliceCmd, len(streams))
	asking := r.conn.Pipeline()
	for i, stream := range streams {
		answers[i] = asking.XReadGroup(ctx, &client.XReadGroupArgs{Group: r.group, Consumer: consumer, Streams: []string{stream, from}, Block: -1, Count: count})
	}
	_, _ = asking.Exec(ctx) // each answer has its error
	for _, answer := range answers {
		if err := answer.Err(); err != nil && !errors.Is(err, client.Nil) {
			return nil, r.explain(err)
		}
		got = append(got, answer.Val()...)
	}
	if len(got) == 0 {
		time.Sleep(pollPause)
	}
	return got, nil
}

func (r *reader) add(b *message.Batch, s client.XStream) {
	for _, entry := range s.Messages {
		r.got[s.Stream] = append(r.got[s.Stream], entry.ID)
		m := &cloudevent.Message{Place: "entry " + entry.ID + " of the stream " + s.Stream, Headers: make([]cloudevent.Header, 0, len(entry.Values))}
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
		for stream, ids := range r.got {
			p.XAck(ctx, stream, r.group, ids...)
		}
		return nil
	})
	if err != nil {
		return r.explain(err)
	}
	return nil
}

func (r *reader) explain(err error) error {
	return fmt.Errorf("receive from %s: %w", r.redis.name, sink.Broken(err))
}

func (r *reader) Close() { r.redis.Close() }
