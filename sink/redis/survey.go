package redis

import (
	"context"
	"strings"
	"sync"
	"time"

	client "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/internal/lib/pause"
)

const (
	// surveyInterval is how often a sink looks for a changed policy and for new replicas.
	surveyInterval = 5 * time.Second
	// blindSurveyInterval applies until the servers have revealed their policy. It is longer,
	// because a server records each forbidden command.
	blindSurveyInterval = time.Minute
)

// survey holds the facts that decide whether the primaries can lose a confirmed event.
type survey struct {
	// evictingPolicy is a maxmemory-policy that can delete streams, or "" if none was reported.
	evictingPolicy string
	// replicas is the number of replicas to wait for, by the primary's address.
	replicas map[string]int
	// policyKnown and replicasKnown are true if every primary has answered that question.
	policyKnown, replicasKnown bool
}

// watch connects again once a primary can delete streams or has more replicas. It returns when c is
// no longer current.
//
// It ignores a replica that has left, because Sentinel may have just promoted that one. The next
// WAIT then fails and retires c, by which time Sentinel names the new primary.
func (cn *connector) watch(c *connection) {
	interval := blindSurveyInterval
	for latest := c.survey; !c.isOutdatedBy(latest); latest = cn.takeSurvey(cn.lifetime, c) {
		if latest.policyKnown {
			interval = surveyInterval
		}
		err := pause.For(cn.lifetime, interval)
		if err != nil || !cn.isCurrent(c) {
			return
		}
	}
	cn.retire(c)
	next, err := cn.acquire(cn.lifetime) // now, because the next event may come during a failover
	if err == nil {
		cn.release(next, false)
	}
}

func (s survey) isOutdatedBy(latest survey) bool {
	for primary, n := range latest.replicas {
		if n > s.replicas[primary] {
			return true
		}
	}
	return latest.evictingPolicy != ""
}

// takeSurvey queries all primaries.
func (cn *connector) takeSurvey(ctx context.Context, c *connection) survey {
	var mu sync.Mutex
	all := survey{replicas: make(map[string]int), policyKnown: true, replicasKnown: true}
	err := c.eachPrimary(ctx, func(ctx context.Context, node *client.Client) error {
		policy, policyKnown := evictingPolicy(ctx, node)
		replicas, replicasKnown := cn.replicasOf(ctx, node)
		mu.Lock()
		defer mu.Unlock()
		all.evictingPolicy = max(all.evictingPolicy, policy)
		all.replicas[node.Options().Addr] = replicas
		all.policyKnown = all.policyKnown && policyKnown
		all.replicasKnown = all.replicasKnown && replicasKnown
		return nil
	})
	all.policyKnown = all.policyKnown && err == nil
	return all
}

// evictingPolicy returns a server's policy unless that is known to keep streams: services have
// their own names for evicting ones. The volatile-* policies evict only keys with an expiry, and
// the sink sets none. It tries INFO first, because managed services forbid CONFIG.
func evictingPolicy(ctx context.Context, server *client.Client) (_ string, known bool) {
	info, err := server.Info(ctx, "memory").Result()
	policy := infoField(info, "maxmemory_policy")
	limit := infoField(info, "maxmemory")
	if policy == "" && (err == nil || isServerError(err)) {
		settings := server.ConfigGet(ctx, "maxmemory*").Val()
		policy = settings["maxmemory-policy"]
		limit = settings["maxmemory"]
	}
	unlimited := strings.HasPrefix(policy, "allkeys-") && limit == "0" // a service can have another limit
	if policy == "noeviction" || strings.HasPrefix(policy, "volatile-") || unlimited {
		return "", true
	}
	return policy, policy != ""
}

// replicasOf counts the replicas that have finished their initial sync, unless the address declares
// a number. A server without INFO or WAIT is used as if it had none.
func (cn *connector) replicasOf(ctx context.Context, server *client.Client) (n int, known bool) {
	if cn.replicas != nil {
		return 0, true
	}
	info := server.Info(ctx, "replication").Val()
	n = strings.Count(info, "state=online,")
	if infoField(info, "master_repl_offset") != "0" {
		// A replica at offset 0 may still load the snapshot, or may be ready for a promotion. So it
		// is left out only if the sink has another one to wait for.
		n = max(n-strings.Count(info, "state=online,offset=0,"), min(n, 1))
	}
	if n > 0 && server.Wait(ctx, 0, time.Millisecond).Err() != nil {
		return 0, false
	}
	return n, infoField(info, "role") != ""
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
