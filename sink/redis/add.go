package redis

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/message"
)

const (
	// alwaysFits is the lowest proto-max-bulk-len that a server can have, in bytes.
	alwaysFits = 1 << 20
	// replicateWithin bounds the wait for replicas.
	replicateWithin = 2 * time.Second
)

// entry is an event on its way to a stream.
type entry struct {
	stream    string
	fields    []string
	aggregate int // the same number for the entries of an aggregate
	err       error
}

func (s *Sink) add(ctx context.Context, events []*event.Event) []error {
	ctx, cancel := context.WithTimeout(ctx, 2*answerWithin)
	defer cancel()
	c, err := s.servers.take(ctx)
	if err != nil {
		return slices.Repeat([]error{dispatch.Unavailable(fmt.Errorf("add to %s: %w", s.name, sink.Broken(err)))}, len(events))
	}
	entries := make([]*entry, len(events))
	for aggregate, run := range message.Runs(events) {
		for _, i := range run {
			fields := s.fields(ctx, events[i])
			entries[i] = &entry{stream: s.stream.For(events[i]), fields: fields, aggregate: aggregate, err: s.checkSize(ctx, c, fields)}
		}
	}
	if c.cluster == nil {
		s.addTogether(ctx, c, sendable(entries))
	} else {
		s.addByStream(ctx, c, sendable(entries))
	}
	errs := make([]error, len(events))
	away := false
	for i, e := range entries {
		errs[i] = e.err
		away = away || e.err != nil && dispatch.ScopeOf(e.err) == dispatch.ScopeReceiver
	}
	s.servers.release(c, away)
	return errs
}

func (s *Sink) fields(ctx context.Context, e *event.Event) []string {
	headers, body := s.form.Render(ctx, e)
	fields := make([]string, 0, 2*len(headers)+2)
	for _, h := range headers {
		fields = append(fields, h.Name, h.Value)
	}
	return append(fields, "data", string(body))
}

// checkSize refuses a field at which the server would end the connection.
func (s *Sink) checkSize(ctx context.Context, c *connection, fields []string) error {
	const setting = "proto-max-bulk-len"
	for _, field := range fields {
		if len(field) <= alwaysFits {
			continue
		}
		if limit, err := strconv.Atoi(c.ConfigGet(ctx, setting).Val()[setting]); err == nil && len(field) > limit {
			return dispatch.Undeliverable(fmt.Errorf("add to %s: the message has %d bytes, and the server takes %d (%s)", s.name, len(field), limit, setting))
		}
	}
	return nil
}

// sendable leaves out the entries that have failed, and the later ones of their aggregates.
func sendable(entries []*entry) []*entry {
	left := make([]*entry, 0, len(entries))
	failed := make(map[int]bool)
	for _, e := range entries {
		if e.err != nil {
			failed[e.aggregate] = true
		} else if !failed[e.aggregate] {
			left = append(left, e)
		}
	}
	return left
}

// addByStream gives each stream its own MULTI. In a cluster the keys of one must share a slot.
func (s *Sink) addByStream(ctx context.Context, c *connection, entries []*entry) {
	streams := make(map[string][]*entry)
	for _, e := range entries {
		streams[e.stream] = append(streams[e.stream], e)
	}
	var group sync.WaitGroup
	busy := make(chan struct{}, poolSize)
	for _, entries := range streams {
		busy <- struct{}{}
		group.Go(func() {
			s.addTogether(ctx, c, entries)
			<-busy
		})
	}
	group.Wait()
}

// addTogether adds entries in one MULTI. One refused command aborts all, so the others go again.
func (s *Sink) addTogether(ctx context.Context, c *connection, entries []*entry) {
	if len(entries) == 0 {
		return
	}
	errs := s.replicated(ctx, c, entries)
	again := slices.ContainsFunc(errs, client.IsExecAbortError) && slices.ContainsFunc(errs, forbiddenKey)
	for i, e := range entries {
		switch {
		case errs[i] == nil:
			s.watch.Confirmed()
		case !again || !client.IsExecAbortError(errs[i]):
			e.err = s.explain(e.stream, errs[i])
		}
	}
	if again {
		s.addTogether(ctx, c, sendable(entries))
	}
}

// replicated runs a MULTI and waits for the replicas. WAIT speaks only of the writes of its own
// connection, and Watch is the client's way to keep one.
func (s *Sink) replicated(ctx context.Context, c *connection, entries []*entry) []error {
	if s.replicas == 0 {
		return s.multi(ctx, c.TxPipeline(), entries)
	}
	var route []string
	if c.cluster != nil {
		route = []string{entries[0].stream}
	}
	errs := make([]error, len(entries))
	err := c.Watch(ctx, func(tx *client.Tx) (err error) {
		if route != nil {
			err = tx.Unwatch(ctx).Err()
		}
		if err == nil && !s.caughtUp.Load() { // else each attempt would add a repeat
			err = s.awaitReplicas(ctx, tx)
		}
		if err != nil {
			return err
		}
		errs = s.multi(ctx, tx.TxPipeline(), entries)
		if !slices.Contains(errs, nil) {
			return nil
		}
		return s.awaitReplicas(ctx, tx)
	}, route...)
	for i := range errs {
		errs[i] = cmp.Or(errs[i], err)
	}
	return errs
}

func (s *Sink) awaitReplicas(ctx context.Context, tx *client.Tx) error {
	err := s.countReplicas(ctx, tx, replicateWithin)
	s.caughtUp.Store(err == nil)
	return err
}

// countReplicas returns an error unless enough replicas have the writes of a connection in time.
func (s *Sink) countReplicas(ctx context.Context, tx *client.Tx, timeout time.Duration) error {
	n, err := tx.Wait(ctx, s.replicas, timeout).Result()
	if err != nil {
		return dispatch.Unavailable(err) // no event is the cause
	}
	if int(n) < s.replicas {
		return fmt.Errorf("%d of %d replicas have answered within %s", n, s.replicas, timeout)
	}
	return nil
}

// multi returns the client's error for each entry.
func (s *Sink) multi(ctx context.Context, p client.Pipeliner, entries []*entry) []error {
	answers := make([]*client.StringCmd, len(entries))
	for i, e := range entries {
		answers[i] = p.XAdd(ctx, &client.XAddArgs{Stream: e.stream, MaxLen: s.maxLen, Approx: s.maxLen > 0, Values: e.fields})
	}
	_, err := p.Exec(ctx)
	errs := make([]error, len(entries))
	for i, answer := range answers {
		if answer.Val() == "" {
			errs[i] = cmp.Or(answer.Err(), err)
		}
	}
	return errs
}

// forbiddenKey tells a forbidden stream from a forbidden command. Only the text differs.
func forbiddenKey(err error) bool {
	return client.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "to access")
}

// ofServer begin the errors of a server that would refuse any event now.
var ofServer = []string{
	"LOADING", "READONLY", "OOM", "MISCONF", "NOAUTH", "WRONGPASS", "NOPERM", "MASTERDOWN", "BUSY", "EXECABORT", "NOREPLICAS", "DENIED",
	"CLUSTERDOWN", "MOVED", "CROSSSLOT", "max number of clients", "DB index", "AUTH", "unknown command",
}

// isOutage reports whether an error would hit any event.
func isOutage(err error) bool {
	return !answered(err) || slices.ContainsFunc(ofServer, func(prefix string) bool { return client.HasErrorPrefix(err, prefix) })
}

func forbiddenStream(name string, reason error) error {
	return fmt.Errorf("the user may not write to the stream %s: %w", name, reason)
}

func notAStream(name string, reason error) error {
	return fmt.Errorf("the key %s is no stream: rename it, or choose another name by the option stream: %w", name, reason)
}

// explain gives an error its scope.
func (s *Sink) explain(stream string, err error) error {
	begins := func(prefix string) bool { return client.HasErrorPrefix(err, prefix) }
	explained := fmt.Errorf("add to %s: %w", s.name, sink.Broken(err))
	switch {
	case forbiddenKey(err):
		return dispatch.Blocked(fmt.Errorf("add to %s: %w", s.name, forbiddenStream(stream, err)))
	case begins("WRONGTYPE"):
		return dispatch.Blocked(fmt.Errorf("add to %s: %w", s.name, notAStream(stream, err)))
	case begins("ASK"), begins("TRYAGAIN"): // the stream moves to another node
		return dispatch.Blocked(explained)
	case isOutage(err):
		return dispatch.Unavailable(explained)
	}
	return explained
}
