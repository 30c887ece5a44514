package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	redisclient "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
	"github.com/outbox/outbox/sink/redis"
)

func redisClient(t *testing.T, b *Broker) *redisclient.Client {
	client := redisclient.NewClient(&redisclient.Options{Addr: b.server, ReadTimeout: time.Minute})
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func (b *Broker) port() string { return strings.TrimPrefix(b.server, "127.0.0.1:") }

// awaitAnswer repeats a command until its reply contains want.
func awaitAnswer(t *testing.T, b *Broker, want string, command ...any) {
	t.Helper()
	client := redisClient(t, b)
	pgtest.Eventually(t, func() error {
		if answer, err := client.Do(t.Context(), command...).Result(); !strings.Contains(fmt.Sprint(answer), want) {
			return fmt.Errorf("%v: %v, %v", command, answer, err)
		}
		return nil
	})
}

// needRedis7 leaves a test out on Redis 6, which does not count trimmed entries, and lacks the
// settings of [startNode].
func needRedis7(t *testing.T) {
	version, err := exec.CommandContext(t.Context(), redisProgram(t), "--version").Output()
	must(t, err)
	if strings.Contains(string(version), " v=6.") {
		tier.Elsewhere(t, "on Redis 7 and later")
	}
}

// startNode starts a cluster node. If other is not nil, the two nodes join one cluster.
func startNode(t *testing.T, other *Broker) *Broker {
	needRedis7(t)
	bus := fmt.Sprint(freePort(t))
	b := startRedisWith(t, "--cluster-enabled", "yes", "--cluster-port", bus, "--repl-diskless-sync-delay", "0")
	if other != nil {
		awaitAnswer(t, other, "OK", "cluster", "meet", "127.0.0.1", b.port(), bus)
	}
	return b
}

func TestRedisCluster(t *testing.T) {
	t.Parallel()
	first := startNode(t, nil)
	nodes := []*Broker{first, startNode(t, first)}
	for i, b := range nodes {
		awaitAnswer(t, b, "OK", "cluster", "addslotsrange", i*8192, i*8192+8191)
	}
	for _, b := range nodes {
		awaitAnswer(t, b, "cluster_state:ok", "cluster", "info")
	}
	sendUntilTaken(t, open(t, first.Address), numbered(600, 3, "a", "b", "c", "d")...)
	left := nodes[0].Read(t)
	right := nodes[1].Read(t)
	checkArrived(t, append(left, right...), 600)
	if len(left) == 0 || len(right) == 0 {
		t.Error("one node has all streams")
	}
	receive(t, fmt.Sprintf("redis://127.0.0.1:%d,%s", freePort(t), first.server)).await(t, 600)
	for _, b := range nodes {
		addRedisUsers(t, b, "+cluster|slots +command")
	}
	awaitAnswer(t, nodes[1], "OK", "config", "set", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	wantNotReady(t, "redis://sender:secret@"+first.server, "maxmemory-policy allkeys-lru")
	awaitAnswer(t, nodes[1], "OK", "config", "set", "maxmemory-policy", "noeviction")
	must(t, cmp.Or(sendAll(t, open(t, "redis://sender:secret@"+first.server), numbered(4, 1, "a", "b", "c", "d")...)...))
	receive(t, "redis://inbox:secret@"+first.server+"?group=billing").await(t, 604)
	wantNotReady(t, "redis://sender:secret@"+first.server+"?replicas=1", "0 of 1 replicas")
	reason := "cluster"
	if strings.Contains(redisClient(t, first).Info(t.Context(), "server").Val(), "valkey") {
		reason = "DB index is out of range"
	}
	wantNotReady(t, "redis://"+first.server+"/1", reason)
}

// The address now points to a new primary, and the old primary keeps running as its replica.
func TestRedisFollowsItsAddress(t *testing.T) {
	t.Parallel()
	old := startRedis(t)
	next := startRedis(t)
	events := numbered(10, 1, "order")
	var primary atomic.Pointer[Broker]
	primary.Store(old)
	s, _ := openWith(t, old.Address, redis.SchemeWith(func(o *redisclient.UniversalOptions) {
		o.Dialer = func(context.Context, string, string) (net.Conn, error) { return net.Dial("tcp", primary.Load().server) }
	}))
	sendUntilTaken(t, s, events[0])
	primary.Store(next)
	awaitAnswer(t, old, "OK", "replicaof", "127.0.0.1", next.port())
	wantWaiting(t, s.Handle(t.Context(), events[1]), dispatch.ScopeReceiver, "READONLY")
	sendUntilTaken(t, s, events[1:]...)
	checkArrived(t, next.Read(t), 9)

	wantError(t, openUnchecked(t, old.Address).(sink.Checker).Check(t.Context()), "is a replica")
	wantError(t, openUnchecked(t, "redis://"+old.server+","+next.server).(sink.Checker).Check(t.Context()), "only one host")
}

func TestRedisStarIsOnePart(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	sendUntilTaken(t, open(t, b.Address+"?stream=outbox.event.order.parked"), numbered(2, 1, "order")...)
	sendUntilTaken(t, open(t, b.Address), newEvent("order"))
	r := receive(t, b.Address)
	r.await(t, 1)
	r.log.await(t, "stream_left_out")
}

func TestRedisTrimmedUnread(t *testing.T) {
	t.Parallel()
	needRedis7(t)
	b := startRedis(t)
	s := open(t, b.Address)
	for i, step := range []struct{ sent, kept, gaps int }{
		{20, 10, 0}, // before the group was there
		{10, 10, 0}, // only entries that it has read
		{11, 10, 1},
		{5, 10, 0},
	} {
		sendUntilTaken(t, s, numbered(step.sent, 1, "order")...)
		must(t, redisClient(t, b).XTrimMaxLen(t.Context(), "outbox.event.order", int64(step.kept)).Err())
		r := receive(t, b.Address)
		r.await(t, min(step.sent, step.kept))
		r.end()
		awaitAnswer(t, b, "blocked_clients:0", "info", "clients")
		if r.log.count("entries_missed") != step.gaps {
			t.Errorf("step %d: %v", i, r.log.lines)
		}
	}
}

// Without MULTI the server would add the entries, and the sink would add them again at each probe.
func TestRedisUserLacksACommand(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	for _, command := range []string{"multi", "xadd"} {
		awaitAnswer(t, b, "OK", "acl", "setuser", command, "on", ">pw", "~*", "+@all", "-"+command)
		s := openUnchecked(t, "redis://"+command+":pw@"+b.server)
		reason := "'" + command + "' command"
		wantError(t, s.(sink.Checker).Check(t.Context()), reason)
		wantError(t, s.Handle(t.Context(), newEvent("order")), reason)
	}
	open(t, b.Address)
	if keys, err := redisClient(t, b).Keys(t.Context(), "*").Result(); err != nil || len(keys) > 0 {
		t.Errorf("the server has the keys %v, %v", keys, err)
	}
	awaitAnswer(t, b, "OK", "acl", "setuser", "multi", "+multi")
	must(t, open(t, "redis://multi:pw@"+b.server).Handle(t.Context(), newEvent("order")))
}

// SCAN also names the streams that the user may not read.
func TestRedisSourcePassesAForbiddenStream(t *testing.T) {
	t.Parallel()
	b := startRedisWith(t, "--user", "app", "on", ">pw", "~outbox.event.order", "+@all")
	sendUntilTaken(t, open(t, b.Address), numbered(10, 1, "order", "secret")...)
	r := receive(t, "redis://app:pw@"+b.server)
	r.await(t, 5)
	r.log.await(t, "stream_left_out")
	awaitAnswer(t, b, "OK", "acl", "setuser", "app", "~outbox.event.secret")
	r.await(t, 10)
}

// The sink names its connection if the server supports CLIENT, and also works without that command.
func TestRedisWithoutOptionalCommands(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	open(t, b.Address)
	awaitAnswer(t, b, "name=outbox", "client", "list")

	var settings []string
	for _, command := range []string{"CLIENT", "CONFIG", "INFO", "HELLO", "COMMAND", "TYPE", "XINFO", "XAUTOCLAIM"} {
		settings = append(settings, "--rename-command", command, "")
	}
	b = startRedisWith(t, settings...)
	sendAndReceive(t, b.Address, b.Address+"?group=billing&stream=outbox.event.order")
}

// A server that is out of memory rejects XGROUP CREATE, even for an existing group.
func TestRedisInboxReadsAFullServer(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	sendUntilTaken(t, open(t, b.Address), numbered(10, 1, "order")...)
	awaitAnswer(t, b, "OK", "xgroup", "create", "outbox.event.order", "billing", "0")
	b.Fill(t)
	receive(t, b.Address+"?group=billing").await(t, 10)
}

func TestRedisInboxTakesOverFromAnotherConsumer(t *testing.T) {
	t.Parallel()
	b := startRedis(t)
	sendUntilTaken(t, open(t, b.Address), numbered(10, 1, "order")...)
	awaitAnswer(t, b, "OK", "xgroup", "create", "outbox.event.order", "billing", "0")
	awaitAnswer(t, b, "ce_id", "xreadgroup", "group", "billing", "other", "count", 4, "streams", "outbox.event.order", ">")
	addRedisUsers(t, b, "+xautoclaim")
	r := receive(t, "redis://inbox:secret@"+b.server+"?group=billing")
	r.await(t, 10)
	r.checkOrder(t)
}

// A sink adds nothing to a server that can evict streams, but an inbox reads what is there.
func TestRedisEviction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		policy, limit, rules string
		waits                bool
	}{
		{"allkeys-lru", "1gb", "-config", true},
		{"allkeys-lfu", "1gb", "-info", true},
		{"allkeys-random", "1gb", "", true},
		{"allkeys-lru", "1gb", "-config -info", false},
		{"allkeys-lru", "0", "", false},
		{"volatile-lru", "1gb", "", false},
		{"volatile-ttl", "1gb", "", false},
		{"noeviction", "1gb", "", false},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			b := startRedis(t)
			must(t, open(t, b.Address).Handle(t.Context(), newEvent("order")))
			operator := redisClient(t, b)
			must(t, operator.ConfigSet(t.Context(), "maxmemory-policy", c.policy).Err())
			must(t, operator.ConfigSet(t.Context(), "maxmemory", c.limit).Err())
			must(t, operator.ACLSetUser(t.Context(), "app", strings.Fields("on >pw ~* +@all "+c.rules)...).Err())
			address := "redis://app:pw@" + b.server
			if !c.waits {
				must(t, open(t, address).Handle(t.Context(), newEvent("order")))
				return
			}
			wantNotReady(t, address, c.policy)
			wantWaiting(t, openUnchecked(t, address).Handle(t.Context(), newEvent("order")), dispatch.ScopeReceiver, c.policy)
			if entries := b.Read(t); len(entries) != 1 {
				t.Errorf("the stream has %d entries, want only the earlier one", len(entries))
			}
			receive(t, address).await(t, 1)
		})
	}
}

// Other servers have policies that a local Redis does not accept, so its answers are rewritten.
func TestRedisPolicyNames(t *testing.T) {
	t.Parallel()
	b := startRedisWith(t, "--maxmemory-policy", "volatile-random")
	for _, c := range []struct {
		policy, limit string
		waits         bool
	}{
		{"optimistic-volatile", "1gb", true}, // Upstash
		{"optimistic-volatile", "0", true},
		{"eviction", "1gb", true},    // Dragonfly as a cache
		{"allkeys-lrm", "1gb", true}, // Redis 8.6
		{"smart", "1gb", true},
		{"allkeys-lrm", "0", false},
		{"volatile-lfu", "1gb", false},
		{"volatile-lrm", "1gb", false},
	} {
		awaitAnswer(t, b, "OK", "config", "set", "maxmemory", c.limit)
		// The replacement takes its room from the next line of INFO, which the sink does not read.
		const from = "volatile-random\r\nallocator_frag_ratio"
		to := c.policy + "\r\n"
		to += strings.Repeat("x", len(from)-len(to))
		s, _ := openWith(t, b.Address, redis.SchemeWith(func(o *redisclient.UniversalOptions) {
			o.Dialer = func(_ context.Context, network, address string) (net.Conn, error) {
				conn, err := net.Dial(network, address)
				return rewrittenAnswers{conn, strings.NewReplacer(from, to)}, err
			}
		}))
		for _, err := range []error{s.(sink.Checker).Check(t.Context()), s.Handle(t.Context(), newEvent("order"))} {
			if !c.waits {
				must(t, err)
				continue
			}
			wantError(t, err, "maxmemory-policy "+c.policy)
			wantError(t, err, "set it to noeviction")
		}
	}
	if entries := b.Read(t); len(entries) != 3 {
		t.Errorf("the stream has %d entries, want one for each safe policy", len(entries))
	}
}

// A running sink follows the policy in both directions, also behind Sentinel.
func TestRedisEvictionChanges(t *testing.T) {
	t.Parallel()
	b := startRedisWith(t, "--maxmemory", "1gb")
	file := filepath.Join(t.TempDir(), "conf")
	must(t, os.WriteFile(file, []byte("sentinel monitor main 127.0.0.1 "+b.port()+" 1\n"), 0o600))
	sentinel := startRedisWith(t, file, "--sentinel")
	sinks := []sink.Sink{open(t, b.Address), open(t, sentinel.Address+"?primary=main")}
	awaitAnswer(t, b, "OK", "config", "set", "maxmemory-policy", "allkeys-lru")
	for _, s := range sinks {
		awaitFailure(t, s, "order", dispatch.ScopeReceiver, "set it to noeviction")
	}
	awaitAnswer(t, b, "OK", "config", "set", "maxmemory-policy", "noeviction")
	for _, s := range sinks {
		must(t, s.Handle(t.Context(), newEvent("order")))
	}
	receive(t, sentinel.Address+"?primary=main").await(t, len(b.Read(t)))
}

// Each run of `outbox run --once` has a new sink. It must not add an entry that it cannot confirm.
func TestRedisAddsNothingWithTooFewReplicas(t *testing.T) {
	t.Parallel()
	b := startRedisWith(t, "--repl-diskless-sync-delay", "0")
	wantError(t, openUnchecked(t, b.Address+"?replicas=1").Handle(t.Context(), newEvent("order")), "0 of 1 replicas")

	startRedisWith(t, "--replicaof", "127.0.0.1", b.port())
	awaitAnswer(t, b, "state=online", "info", "replication")
	wantError(t, openUnchecked(t, b.Address+"?replicas=2").Handle(t.Context(), newEvent("order")), "1 of 2 replicas")
	if entries := b.Read(t); len(entries) > 0 {
		t.Errorf("the stream has %v", entries)
	}
}
