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
	// minBulkLimit is the lowest proto-max-bulk-len that a server can have, in bytes.
	minBulkLimit = 1 << 20
	// replicationTimeout bounds the wait for replicas.
	replicationTimeout = 2 * time.Second
)

// entry is an event to be added to a stream, with its result.
type entry struct {
	stream    string
	fields    []string
	aggregate int // a number that identifies the aggregate within the batch
	err       error
}

// add adds events to their streams, and returns an error or nil for each.
func (s *redisSink) add(ctx context.Context, events []*event.Event) []error {
	ctx, cancel := context.WithTimeout(ctx, 2*responseTimeout)
	defer cancel()
	c, err := s.connector.acquire(ctx)
	if err != nil {
		err = dispatch.Unavailable(fmt.Errorf("add to %s: %w", s.name, sink.Broken(err)))
		return slices.Repeat([]error{err}, len(events))
	}

	entries := make([]*entry, len(events))
	for aggregate, run := range message.Runs(events) {
		for _, i := range run {
			fields := s.fields(ctx, events[i])
			entries[i] = &entry{
				stream:    s.stream.For(events[i]),
				fields:    fields,
				aggregate: aggregate,
				err:       s.checkSize(ctx, c, fields),
			}
		}
	}

	if c.cluster == nil {
		s.addAtomically(ctx, c, sendable(entries))
	} else {
		s.addByStream(ctx, c, sendable(entries))
	}

	errs := make([]error, len(events))
	unavailable := false
	for i, e := range entries {
		errs[i] = e.err
		if e.err != nil && dispatch.ScopeOf(e.err) == dispatch.ScopeReceiver {
			unavailable = true
		}
	}
	s.connector.release(c, unavailable)
	return errs
}

func (s *redisSink) fields(ctx context.Context, e *event.Event) []string {
	headers, body := s.form.Render(ctx, e)
	fields := make([]string, 0, 2*len(headers)+2)
	for _, h := range headers {
		fields = append(fields, h.Name, h.Value)
	}
	return append(fields, "data", string(body))
}

// checkSize returns an error if a field is so large that the server would close the connection.
func (s *redisSink) checkSize(ctx context.Context, c *connection, fields []string) error {
	const setting = "proto-max-bulk-len"
	for _, field := range fields {
		if len(field) <= minBulkLimit {
			continue
		}
		if limit, err := strconv.Atoi(c.ConfigGet(ctx, setting).Val()[setting]); err == nil && len(field) > limit {
			return dispatch.Undeliverable(fmt.Errorf("add to %s: the message has %d bytes, and the server takes %d (%s)", s.name, len(field), limit, setting))
		}
	}
	return nil
}

// sendable returns the entries that have not failed, and do not follow a failed entry of their
// aggregate.
func sendable(entries []*entry) []*entry {
	remaining := make([]*entry, 0, len(entries))
	failed := make(map[int]bool)
	for _, e := range entries {
		if e.err != nil {
			failed[e.aggregate] = true
		} else if !failed[e.aggregate] {
			remaining = append(remaining, e)
		}
	}
	return remaining
}

// addByStream runs a separate MULTI for each stream, because in a cluster all keys of a transaction
// must share a hash slot.
func (s *redisSink) addByStream(ctx context.Context, c *connection, entries []*entry) {
	streams := make(map[string][]*entry)
	for _, e := range entries {
		streams[e.stream] = append(streams[e.stream], e)
	}
	var group sync.WaitGroup
	slots := make(chan struct{}, poolSize)
	for _, entries := range streams {
		slots <- struct{}{}
		group.Go(func() {
			s.addAtomically(ctx, c, entries)
			<-slots
		})
	}
	group.Wait()
}

// addAtomically adds entries in one MULTI, and records their errors. One forbidden key aborts the
// whole transaction, in which case the other entries are sent again.
func (s *redisSink) addAtomically(ctx context.Context, c *connection, entries []*entry) {
	if len(entries) == 0 {
		return
	}
	errs := s.execAndReplicate(ctx, c, entries)
	retryAborted := slices.ContainsFunc(errs, client.IsExecAbortError) && slices.ContainsFunc(errs, isForbiddenKey)
	for i, e := range entries {
		switch {
		case errs[i] == nil:
			s.Confirmed()
		case !retryAborted || !client.IsExecAbortError(errs[i]):
			e.err = s.classify(e.stream, errs[i])
		}
	}
	if retryAborted {
		s.addAtomically(ctx, c, sendable(entries))
	}
}

// execAndReplicate runs a MULTI and waits for the Redis replicas.
func (s *redisSink) execAndReplicate(ctx context.Context, c *connection, entries []*entry) []error {
	primary, err := c.primaryOf(ctx, entries[0].stream)
	if err != nil {
		return slices.Repeat([]error{dispatch.Unavailable(err)}, len(entries))
	}
	replicas := s.replicasFor(c, primary)
	if replicas == 0 {
		return s.execMulti(ctx, c.TxPipeline(), entries)
	}

	errs := make([]error, len(entries))
	// WAIT covers only the writes of its own connection. Watch without keys pins a connection.
	err = primary.Watch(ctx, func(tx *client.Tx) error {
		// If the replicas may be lagging, wait before writing. Otherwise every failed attempt would
		// add a duplicate on the primary.
		if !s.caughtUp.Load() {
			if err := s.awaitReplicas(ctx, tx, replicas); err != nil {
				return err
			}
		}
		errs = s.execMulti(ctx, tx.TxPipeline(), entries)
		if !slices.Contains(errs, nil) {
			return nil
		}
		return s.awaitReplicas(ctx, tx, replicas)
	})
	for i := range errs {
		errs[i] = cmp.Or(errs[i], err)
	}
	return errs
}

// replicasFor returns the number of replicas that must confirm a write on a primary.
func (s *redisSink) replicasFor(c *connection, primary *client.Client) int {
	if declared := s.connector.replicas; declared != nil {
		return *declared
	}
	return c.replicas[primary.Options().Addr]
}

// awaitReplicas returns an error unless enough replicas acknowledge the writes of tx in time.
func (s *redisSink) awaitReplicas(ctx context.Context, tx *client.Tx, replicas int) error {
	n, err := tx.Wait(ctx, replicas, replicationTimeout).Result()
	s.caughtUp.Store(int(n) >= replicas)
	if err != nil {
		return dispatch.Unavailable(err) // an event cannot be the cause
	}
	if int(n) < replicas {
		return fmt.Errorf("%d of %d replicas have answered within %s", n, replicas, replicationTimeout)
	}
	return nil
}

// execMulti runs an XADD for each entry in the transaction p, and returns the unclassified errors.
func (s *redisSink) execMulti(ctx context.Context, p client.Pipeliner, entries []*entry) []error {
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

// isForbiddenKey reports whether an ACL denies a key, as opposed to a command. The two errors
// differ only in their text.
func isForbiddenKey(err error) bool {
	return client.HasErrorPrefix(err, "NOPERM") && strings.Contains(err.Error(), "to access")
}

// outagePrefixes identify the errors of a server that would currently reject any event.
var outagePrefixes = []string{
	"LOADING", "READONLY", "OOM", "MISCONF", "NOAUTH", "WRONGPASS", "NOPERM", "MASTERDOWN", "BUSY",
	"EXECABORT", "NOREPLICAS", "DENIED", "CLUSTERDOWN", "MOVED", "CROSSSLOT",
	"max number of clients", "DB index", "AUTH", "unknown command",
}

// isOutage reports whether err would affect every event.
func isOutage(err error) bool {
	return !isServerError(err) || slices.ContainsFunc(outagePrefixes, func(prefix string) bool { return client.HasErrorPrefix(err, prefix) })
}

func forbiddenStream(name string, reason error) error {
	return fmt.Errorf("the user may not write to the stream %s: %w", name, reason)
}

func notAStream(name string, reason error) error {
	return fmt.Errorf("the key %s is not a stream: rename it, or choose another name by the option stream: %w", name, reason)
}

// classify wraps err to tell the worker whether it concerns the event, its stream or the whole
// server.
func (s *redisSink) classify(stream string, err error) error {
	hasPrefix := func(prefix string) bool { return client.HasErrorPrefix(err, prefix) }
	wrapped := fmt.Errorf("add to %s: %w", s.name, sink.Broken(err))
	switch {
	case isForbiddenKey(err):
		return dispatch.Blocked(fmt.Errorf("add to %s: %w", s.name, forbiddenStream(stream, err)))
	case hasPrefix("WRONGTYPE"):
		return dispatch.Blocked(fmt.Errorf("add to %s: %w", s.name, notAStream(stream, err)))
	case hasPrefix("ASK"), hasPrefix("TRYAGAIN"): // the stream moves to another node
		return dispatch.Blocked(wrapped)
	case isOutage(err):
		return dispatch.Unavailable(wrapped)
	}
	return wrapped
}
