package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
)

// checkReplicasWithin bounds the wait for replicas in a check, which has written nothing.
const checkReplicasWithin = time.Second

// Check reports whether Redis answers, takes the credentials, is a primary with enough replicas,
// and lets the user add entries.
func (s *Sink) Check(ctx context.Context) error {
	s.unchecked.Set(nil)
	if s.stream.Pattern("_") == "" {
		return fmt.Errorf("%s: option stream is empty, so all events go to a key without a name: name a stream, or leave the option out", s)
	}
	err := broker.Within(ctx, func() error {
		c, err := s.servers.take(ctx)
		if err != nil {
			return err
		}
		unchecked, err := s.check(ctx, c)
		s.unchecked.Set(unchecked)
		s.servers.release(c, err != nil)
		return err
	})
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, sink.Broken(err))
	}
	return nil
}

// Unchecked lists the conditions that the latest [Sink.Check] did not verify.
func (s *Sink) Unchecked() []string { return s.unchecked.List() }

func (s *Sink) check(ctx context.Context, c *connection) (unchecked []string, _ error) {
	if c.replica {
		return nil, errors.New("the server is a replica: name the primary")
	}
	unchecked, err := s.checkStream(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := s.checkReplicas(ctx, c); err != nil {
		return nil, err
	}
	if !c.eviction.known {
		unchecked = append(unchecked, "whether maxmemory-policy lets Redis evict streams")
	}
	return unchecked, nil
}

// checkStream returns the error with which the server would refuse an entry. No entry can have the
// id 0-0, so nothing is added. The server looks at the id after permissions, role and memory, and
// before the type of the key.
func (s *Sink) checkStream(ctx context.Context, c *connection) (unchecked []string, _ error) {
	name := s.stream.Pattern("_")
	fixed := broker.IsFixed(s.stream)
	err := c.XAdd(ctx, &client.XAddArgs{Stream: name, ID: "0-0", Values: []string{"data", ""}}).Err()
	switch {
	case forbiddenKey(err):
		if fixed {
			return nil, forbiddenStream(name, err)
		}
	case err != nil && isOutage(err):
		return nil, err
	}
	if !fixed {
		return []string{"whether each key " + s.stream.Pattern("*") + " is a stream that the user may write to"}, nil
	}
	switch kind, err := c.Type(ctx, name).Result(); {
	case err != nil:
		return []string{"whether the key " + name + " is a stream"}, nil
	case kind != "stream" && kind != "none":
		return nil, notAStream(name, errors.New("its type is "+kind))
	}
	return nil, nil
}

// checkReplicas returns an error if a primary that can get events has too few replicas.
func (s *Sink) checkReplicas(ctx context.Context, c *connection) error {
	if s.replicas == 0 {
		return nil
	}
	wait := func(tx *client.Tx) error { return s.countReplicas(ctx, tx, checkReplicasWithin) }
	if c.cluster == nil {
		return c.Watch(ctx, wait)
	}
	err := c.Watch(ctx, func(tx *client.Tx) error { // as a delivery does
		if err := tx.Unwatch(ctx).Err(); err != nil {
			return err
		}
		return wait(tx)
	}, s.stream.Pattern("_"))
	if broker.IsFixed(s.stream) || err != nil && !forbiddenKey(err) {
		return err
	}
	return c.cluster.ForEachMaster(ctx, func(ctx context.Context, node *client.Client) error { return node.Watch(ctx, wait) })
}
