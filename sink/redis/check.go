package redis

import (
	"context"
	"errors"
	"fmt"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/internal/broker"
)

// Check verifies that Redis responds, accepts the credentials, is a primary with enough replicas,
// and lets the user add entries.
func (s *redisSink) Check(ctx context.Context) error {
	s.SetUnchecked(nil)
	if s.stream.Pattern("_") == "" {
		return fmt.Errorf("%s: option stream is empty, so all events go to a key without a name: name a stream, or leave the option out", s)
	}
	err := broker.Within(ctx, func() error {
		c, err := s.connector.acquire(ctx)
		if err != nil {
			return err
		}
		unchecked, err := s.check(ctx, c)
		s.SetUnchecked(unchecked)
		s.connector.release(c, err != nil)
		return err
	})
	if err != nil {
		return fmt.Errorf("connect to %s: %w", s.name, sink.Broken(err))
	}
	return nil
}

func (s *redisSink) check(ctx context.Context, c *connection) (unchecked []string, _ error) {
	if c.isReplica {
		return nil, errors.New("the server is a replica: name the primary")
	}
	unchecked, err := s.checkStream(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := s.checkReplicas(ctx, c); err != nil {
		return nil, err
	}
	if !c.policyKnown {
		unchecked = append(unchecked, "whether maxmemory-policy lets Redis evict streams")
	}
	if !c.replicasKnown {
		unchecked = append(unchecked, "whether a failover can lose events: the sink needs INFO and WAIT to wait for replicas")
	}
	return unchecked, nil
}

// checkStream tests whether the server would accept an entry. It sends an XADD with the invalid id
// 0-0, which adds nothing. The server checks permissions, its role and its memory before the id. It
// checks the key's type after the id, so that needs a separate command.
func (s *redisSink) checkStream(ctx context.Context, c *connection) (unchecked []string, _ error) {
	name := s.stream.Pattern("_")
	fixed := broker.IsFixed(s.stream)
	err := c.XAdd(ctx, &client.XAddArgs{Stream: name, ID: "0-0", Values: []string{"data", ""}}).Err()
	switch {
	case isForbiddenKey(err):
		if fixed {
			return nil, forbiddenStream(name, err)
		}
	case err != nil && isOutage(err):
		return nil, err
	}
	if !fixed && c.cluster != nil {
		if err := c.cluster.ForEachMaster(ctx, checkNode); err != nil {
			return nil, err
		}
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

// checkNode returns an error if a node does not answer at the address that it announces. A refusal
// is an answer, because the user needs no permission for PING.
func checkNode(ctx context.Context, node *client.Client) error {
	err := node.Ping(ctx).Err()
	if err == nil || client.HasErrorPrefix(err, "NOPERM") {
		return nil
	}
	return fmt.Errorf("the cluster announces a primary at %s: %w", node.Options().Addr, sink.Broken(err))
}

// checkReplicas returns an error if a primary that can get events has too few replicas.
func (s *redisSink) checkReplicas(ctx context.Context, c *connection) error {
	check := func(ctx context.Context, primary *client.Client) error {
		replicas := s.replicasFor(c, primary)
		if replicas == 0 {
			return nil
		}
		return primary.Watch(ctx, func(tx *client.Tx) error { return s.awaitReplicas(ctx, tx, replicas) })
	}
	if !broker.IsFixed(s.stream) {
		return c.eachPrimary(ctx, check)
	}
	primary, err := c.primaryOf(ctx, s.stream.Pattern("_"))
	if err != nil {
		return err
	}
	return check(ctx, primary)
}
