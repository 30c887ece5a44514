package redis

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// evictionInterval is how often a sink looks for a changed policy.
	evictionInterval = 5 * time.Second
	// unknownEvictionInterval applies until the servers have revealed their policy. It is longer,
	// because a server records each forbidden command.
	unknownEvictionInterval = time.Minute
)

// eviction describes whether the primaries can delete streams when their memory is full.
type eviction struct {
	// known is true if every primary has reported its maxmemory-policy.
	known bool
	// policy is a reported policy that can delete streams, or "" if there is none.
	policy string
}

// check returns an error if a primary can delete streams.
func (e eviction) check() error {
	if e.policy == "" {
		return nil
	}
	return fmt.Errorf("with maxmemory-policy %s, a full Redis deletes streams with their unread events: set it to noeviction", e.policy)
}

// watchEviction retires c once a primary can delete streams, so that the next delivery has to pass
// [connector.connectSafely]. It returns when c is no longer current.
func (cn *connector) watchEviction(c *connection) {
	interval := unknownEvictionInterval
	for latest := c.eviction; latest.policy == ""; latest = queryEviction(cn.lifetime, c) {
		if latest.known {
			interval = evictionInterval
		}
		err := pause.For(cn.lifetime, interval)
		if err != nil || !cn.isCurrent(c) {
			return
		}
	}
	cn.retire(c)
}

// queryEviction queries all primaries. If a server does not reveal its policy, the result says that
// it is unknown.
func queryEviction(ctx context.Context, c *connection) eviction {
	var mu sync.Mutex
	all := eviction{known: true}
	err := c.eachPrimary(ctx, func(ctx context.Context, node client.Cmdable) error {
		one := queryServerEviction(ctx, node)
		mu.Lock()
		defer mu.Unlock()
		all.known = all.known && one.known
		all.policy = max(all.policy, one.policy)
		return nil
	})
	all.known = all.known && err == nil
	return all
}

// queryServerEviction queries one server. It tries INFO first, because managed services forbid
// CONFIG. The volatile-* policies are harmless: they evict only keys with an expiry, and the sink
// sets none.
func queryServerEviction(ctx context.Context, server client.Cmdable) eviction {
	info, err := server.Info(ctx, "memory").Result()
	policy := infoField(info, "maxmemory_policy")
	limit := infoField(info, "maxmemory")
	if policy == "" && (err == nil || isServerError(err)) {
		settings := server.ConfigGet(ctx, "maxmemory*").Val()
		policy = settings["maxmemory-policy"]
		limit = settings["maxmemory"]
	}
	if strings.HasPrefix(policy, "allkeys-") && limit != "0" {
		return eviction{known: true, policy: policy}
	}
	return eviction{known: policy != ""}
}

// infoField returns a value from the answer to INFO, or "".
func infoField(info, name string) string {
	for line := range strings.Lines(info) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(value)
		}
	}
	return ""
}
