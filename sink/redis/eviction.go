package redis

import (
	"context"
	"strings"
	"sync"

	client "github.com/redis/go-redis/v9"
)

// eviction is what the primaries say about the keys that they delete when their memory is full.
type eviction struct {
	known  bool   // each primary has told its policy
	policy string // one that can delete streams; empty: no primary has such a policy
}

// askEviction never fails: a server may refuse to tell.
func askEviction(ctx context.Context, c *connection) eviction {
	if c.cluster == nil {
		return evictionOf(ctx, c)
	}
	var mu sync.Mutex
	all := eviction{known: true}
	err := c.cluster.ForEachMaster(ctx, func(ctx context.Context, node *client.Client) error {
		one := evictionOf(ctx, node)
		mu.Lock()
		defer mu.Unlock()
		all.known = all.known && one.known
		all.policy = max(all.policy, one.policy)
		return nil
	})
	all.known = all.known && err == nil
	return all
}

// evictionOf asks one server. Managed services forbid CONFIG, but allow INFO. The policies
// volatile-* delete only keys that expire, and the sink sets no expiry.
func evictionOf(ctx context.Context, server client.Cmdable) eviction {
	info, err := server.Info(ctx, "memory").Result()
	policy := infoField(info, "maxmemory_policy")
	limit := infoField(info, "maxmemory")
	if policy == "" && (err == nil || answered(err)) {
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
