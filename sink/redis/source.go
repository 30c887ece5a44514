package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	client "github.com/redis/go-redis/v9"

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
)

// reader reads streams as a consumer group.
//
// Redis remembers which entries it has given to the group, until they are acknowledged. While those
// are exactly the ones that the reader has just got, they are next. Else others are older, of a
// replica or from before a restart, and the reader begins with the first of them.
type reader struct {
	redis *Sink
	group string

	streams []string
	lookAt  time.Time           // when to look for new ones
	behind  map[string]bool     // streams of which older entries can be unconfirmed
	got     map[string][]string // the ids of the last batch, by stream
}

func receive(a *sink.Address) (sink.Source, error) {
	redis, err := open(a, "")
	if err != nil {
		return nil, err
	}
	return message.NewSource(a, "ce_", &reader{redis: redis, group: a.Group}), nil
}

// Connect finds the streams, and creates the group where it is not there.
func (r *reader) Connect(ctx context.Context) error {
	if err := r.redis.Check(ctx); err != nil {
		return err
	}
	r.streams, r.behind = nil, make(map[string]bool)
	return r.findStreams(ctx)
}

func (r *reader) findStreams(ctx context.Context) error {
	began := time.Now()
	pattern := r.redis.stream.Pattern("*")
	names := []string{pattern}
	if strings.Contains(pattern, "*") {
		names = nil
		keys := r.redis.client.ScanType(ctx, 0, pattern, 1000, "stream").Iterator()
		for key := range keys.Vals(ctx) {
			names = append(names, key)
		}
		if err := keys.Err(); err != nil {
			return r.explain(err)
		}
	}
	known := make(map[string]bool)
	for _, name := range r.streams {
		known[name] = true
	}
	for _, name := range names { // a scan can return a key twice
		if known[name] {
			continue
		}
		if err := r.join(ctx, name); err != nil {
			return r.explain(err)
		}
		known[name], r.behind[name] = true, true
		r.streams = append(r.streams, name)
	}
	r.lookAt = time.Now().Add(max(lookForStreams, 100*time.Since(began)))
	return nil
}

// join creates the group, and takes over what it has given to consumers of other names.
func (r *reader) join(ctx context.Context, stream string) error {
	err := r.redis.client.XGroupCreateMkStream(ctx, stream, r.group, "0").Err()
	if err != nil && !client.HasErrorPrefix(err, "BUSYGROUP") {
		return err
	}
	for start := "0-0"; ; {
		_, next, err := r.redis.client.XAutoClaimJustID(ctx, &client.XAutoClaimArgs{Stream: stream, Group: r.group, Consumer: consumer, Start: start, Count: 1000}).Result()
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
	if _, err := r.redis.client.Pipelined(ctx, func(p client.Pipeliner) error {
		for i, s := range news {
			pending[i] = p.XPending(ctx, s.Stream, r.group)
		}
		return nil
	}); err != nil {
		return r.explain(err)
	}
	for i, s := range news {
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
	args := append([]string(nil), streams...)
	for range streams {
		args = append(args, from)
	}
	answer := make(chan *client.XStreamSliceCmd, 1)
	go func() { // the client does not stop waiting when ctx ends
		answer <- r.redis.client.XReadGroup(ctx, &client.XReadGroupArgs{
			Group: r.group, Consumer: consumer, Streams: args, Block: block, Count: int64(max(10, message.MaxBatch/len(streams))), // of each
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

func (r *reader) add(b *message.Batch, s client.XStream) {
	for _, entry := range s.Messages {
		r.got[s.Stream] = append(r.got[s.Stream], entry.ID)
		m := &cloudevent.Message{Place: "entry " + entry.ID + " of the stream " + s.Stream, Headers: make([]cloudevent.Header, 0, len(entry.Values))}
		for name, value := range entry.Values {
			if text, _ := value.(string); name == "data" {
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
	_, err := r.redis.client.Pipelined(ctx, func(p client.Pipeliner) error {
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
