package brokertest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/tier"
)

func TestOutagesMendedRedisPermission(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	for _, c := range []permissionCase{
		{"sender", "resetkeys", "may not write to the stream outbox.event.order"},
		{"sender", "-xadd", "'xadd'"},
		{"sender", "-multi", "'multi'"},
		{"sender", "-exec", "'exec'"},
		{"inbox", "resetkeys", "NOPERM"},
		{"inbox", "-xreadgroup", "'xreadgroup'"},
		{"inbox", "-xpending", "'xpending'"},
		{"inbox", "-xack", "'xack'"},
	} {
		t.Run(c.user+" "+c.lacks, func(t *testing.T) {
			t.Parallel()
			b := startRedis(t)
			grant := func() { addRedisUsers(t, b, "") }
			revoke := func() { awaitAnswer(t, b, "OK", "acl", "setuser", c.user, c.lacks) }
			address := func(user string) string { return "redis://" + user + ":secret@" + b.server + "?group=billing" }
			grant()
			c.grantTwice(t, address, revoke, grant)
		})
	}
}

func TestOutagesMendedRedisDestination(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	const stream = "outbox.event.order"
	for _, deleted := range []string{"stream", "group"} {
		for _, creator := range []string{"inbox", "operator"} {
			for _, backlog := range []int{0, 1} {
				t.Run(fmt.Sprintf("%s by %s behind %d", deleted, creator, backlog), func(t *testing.T) {
					t.Parallel()
					b := startRedis(t)
					r := openRoute(t, b.Address, b.Address+"?group=billing&stream="+stream)
					r.wantFlow(t)
					release := func() {}
					if backlog > 0 {
						release = r.holdInbox(t, backlog)
					}
					tx := redisClient(t, b).TxPipeline()
					if deleted == "stream" {
						tx.Del(t.Context(), stream)
					} else {
						tx.XGroupDestroy(t.Context(), stream, "billing")
					}
					if creator == "operator" {
						tx.XGroupCreateMkStream(t.Context(), stream, "billing", "0")
					}
					_, err := tx.Exec(t.Context())
					must(t, err)
					r.send(t, routeBatch)
					release()
					r.wantFlow(t)
				})
			}
		}
	}
}

// wantWrongAddress expects a dry run, a sink and an inbox to name the wrong address, until mend.
func wantWrongAddress(t *testing.T, address, wrong string, mend func()) {
	t.Helper()
	wantNotReady(t, address, wrong)
	r := openRoute(t, address, address)
	wantError(t, r.try(t, routeBatch), wrong)
	r.awaitCause(t, time.Time{}, wrong)
	mend()
	r.wantFlow(t)
}

// One node has only the slot of the orders, and announces a closed port.
func TestOutagesMendedRedisClusterAddress(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	healthy := startNode(t, nil)
	orders := startNode(t, healthy)
	slot := redisClient(t, orders).ClusterKeySlot(t.Context(), "outbox.event.order").Val()
	awaitAnswer(t, orders, "OK", "cluster", "addslots", slot)
	awaitAnswer(t, healthy, "OK", "cluster", "addslotsrange", 0, slot-1, slot+1, 16383)
	announce := func(port string) {
		awaitAnswer(t, orders, "OK", "config", "set", "cluster-announce-port", port)
		for _, b := range []*Broker{healthy, orders} {
			awaitAnswer(t, b, "cluster_state:ok", "cluster", "info")
			awaitAnswer(t, b, ":"+port+"@", "cluster", "nodes")
		}
	}
	closed := fmt.Sprint(freePort(t))
	announce(closed)
	open(t, healthy.Address+"?stream=elsewhere")
	wantWrongAddress(t, healthy.Address+"?group=billing", "127.0.0.1:"+closed, func() { announce(orders.port()) })
}

func TestOutagesMendedRedisSentinelAddress(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	primary := startRedis(t)
	closed := fmt.Sprint(freePort(t))
	file := filepath.Join(t.TempDir(), "conf")
	must(t, os.WriteFile(file, []byte("sentinel monitor main 127.0.0.1 "+closed+" 1\n"), 0o600))
	sentinel := startRedisWith(t, file, "--sentinel")
	unknown := sentinel.Address + "?primary=other"
	wantNotReady(t, unknown, "no primary called other")
	openRoute(t, unknown, unknown).awaitCause(t, time.Time{}, "no primary called other")
	wantWrongAddress(t, sentinel.Address+"?primary=main&group=billing", "127.0.0.1:"+closed, func() {
		awaitAnswer(t, sentinel, "OK", "sentinel", "remove", "main")
		awaitAnswer(t, sentinel, "OK", "sentinel", "monitor", "main", "127.0.0.1", primary.port(), 1)
	})
}
