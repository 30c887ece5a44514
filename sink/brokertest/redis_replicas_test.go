package brokertest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox/dispatch"
	"github.com/outbox/outbox/event"
	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/sink"
)

// These tests are about a Redis sink whose address lacks the option replicas.

func startPrimary(t *testing.T, settings ...string) *Broker {
	return startRedisWith(t, append(settings, "--repl-diskless-sync-delay", "0")...)
}

// startReplica returns a replica that has finished its initial sync.
func startReplica(t *testing.T, primary *Broker) *Broker {
	replica := startPrimary(t, "--replicaof", "127.0.0.1", primary.port())
	awaitInSync(t, primary, replica)
	return replica
}

// awaitInSync waits until a replica has acknowledged a write, which empties the primary.
func awaitInSync(t *testing.T, primary, replica *Broker) {
	t.Helper()
	client := redisClient(t, primary)
	pgtest.Eventually(t, func() error {
		must(t, client.FlushDB(t.Context()).Err())
		info := client.Info(t.Context(), "replication").Val()
		_, offset, online := strings.Cut(info, "port="+replica.port()+",state=online,offset=")
		if !online || offset[0] == '0' {
			return fmt.Errorf("got %s, want a replica at port %s with an offset", info, replica.port())
		}
		return nil
	})
}

// awaitDelivery sends an event until it is delivered. No failure may use an attempt.
func awaitDelivery(t *testing.T, s sink.Sink, e *event.Event) {
	t.Helper()
	pgtest.Eventually(t, func() error {
		err := s.Handle(t.Context(), e)
		if err != nil {
			wantWaiting(t, err, dispatch.ScopeReceiver, "")
		}
		return err
	})
}

func TestRedisWaitsForConnectedReplicas(t *testing.T) {
	t.Parallel()
	primary := startPrimary(t)
	first := startReplica(t, primary)
	second := startReplica(t, primary)
	addRedisUsers(t, primary, "")
	s := open(t, "redis://sender:secret@"+primary.server)
	must(t, s.Handle(t.Context(), numbered(1, 1, "order")[0]))
	checkArrived(t, first.Read(t), 1)
	checkArrived(t, second.Read(t), 1)

	second.Freeze()
	wantWaiting(t, s.Handle(t.Context(), newEvent("order")), dispatch.ScopeReceiver, "1 of 2 replicas")
	for _, declared := range []string{"0", "1"} {
		must(t, open(t, primary.Address+"?replicas="+declared).Handle(t.Context(), newEvent("order")))
	}
	second.Stop()
	awaitDelivery(t, s, newEvent("order"))
}

// A replica that leaves may have been promoted, so the next write on the old primary can be lost.
func TestRedisReplicaComesAndGoes(t *testing.T) {
	t.Parallel()
	primary := startPrimary(t)
	s := open(t, primary.Address)
	replica := startReplica(t, primary)
	// The sink tests MULTI whenever it connects, which it must do without waiting for an event.
	awaitAnswer(t, primary, "cmdstat_multi:calls=2,", "info", "commandstats")
	must(t, s.Handle(t.Context(), newEvent("order")))
	replica.Freeze()
	awaitFailure(t, s, "order", dispatch.ScopeReceiver, "0 of 1 replicas")
	replica.Thaw()
	awaitDelivery(t, s, newEvent("order"))

	awaitAnswer(t, replica, "OK", "replicaof", "no", "one")
	wantWaiting(t, s.Handle(t.Context(), newEvent("order")), dispatch.ScopeReceiver, "0 of 1 replicas")
	must(t, s.Handle(t.Context(), newEvent("order")))
}

// The primary lists a replica before it has the snapshot, and as online while it loads that.
func TestRedisReplicaInItsInitialSync(t *testing.T) {
	t.Parallel()
	const slow = "120000000" // microseconds for each key
	for name, c := range map[string]struct{ saveDelay, loadDelay, state string }{
		"saving":  {slow, "0", ""}, // the name of this state depends on the version
		"loading": {"0", slow, "online"},
	} {
		t.Run(name, func(t *testing.T) {
			primary := startPrimary(t)
			startReplica(t, primary)
			awaitAnswer(t, primary, "OK", "set", "key", "value")
			awaitAnswer(t, primary, "OK", "config", "set", "rdb-key-save-delay", c.saveDelay)
			syncing := startRedisWith(t, "--key-load-delay", c.loadDelay)
			awaitAnswer(t, syncing, "OK", "replicaof", "127.0.0.1", primary.port())
			awaitAnswer(t, primary, "port="+syncing.port()+",state="+c.state, "info", "replication")
			must(t, open(t, primary.Address).Handle(t.Context(), newEvent("order")))
			awaitAnswer(t, primary, "OK", "flushall") // ends the process that writes the snapshot
		})
	}
}

// A replica that has just loaded the snapshot looks the same to the primary, and can be promoted.
func TestRedisWaitsForAnOnlyReplicaWithoutAnOffset(t *testing.T) {
	t.Parallel()
	primary := startPrimary(t)
	awaitAnswer(t, primary, "OK", "set", "key", "value")
	loading := startRedisWith(t, "--key-load-delay", "120000000") // microseconds for each key
	awaitAnswer(t, loading, "OK", "replicaof", "127.0.0.1", primary.port())
	awaitAnswer(t, primary, "port="+loading.port()+",state=online,offset=0", "info", "replication")
	awaitAnswer(t, primary, "OK", "set", "key", "changed")
	wantWaiting(t, openUnchecked(t, primary.Address).Handle(t.Context(), newEvent("order")), dispatch.ScopeReceiver, "0 of 1 replicas")
}

func TestRedisReplicasCannotBeAwaited(t *testing.T) {
	t.Parallel()
	const unchecked = "whether a failover can lose events"
	primary := startPrimary(t, "--rename-command", "WAIT", "")
	startReplica(t, primary)
	must(t, open(t, primary.Address).Handle(t.Context(), newEvent("order")))
	wantReady(t, primary.Address+"?stream=events", unchecked)

	primary = startPrimary(t)
	startReplica(t, primary)
	wantReady(t, primary.Address+"?stream=events")
	for _, command := range []string{"wait", "info"} {
		awaitAnswer(t, primary, "OK", "acl", "setuser", "app", "on", ">pw", "~*", "+@all")
		address := "redis://app:pw@" + primary.server + "?stream=events"
		running := open(t, address)
		awaitAnswer(t, primary, "OK", "acl", "setuser", "app", "-"+command)
		awaitDelivery(t, running, newEvent("order"))
		must(t, open(t, address).Handle(t.Context(), newEvent("order")))
		wantReady(t, address, unchecked)
	}
}

// The address stays with a server that becomes a replica, and then the primary again.
func TestRedisFailoverAndBack(t *testing.T) {
	t.Parallel()
	first := startPrimary(t)
	second := startReplica(t, first)
	s := open(t, first.Address)
	events := numbered(2, 1, "order")
	must(t, s.Handle(t.Context(), events[0]))
	swap := func(old, next *Broker) {
		awaitAnswer(t, next, "OK", "replicaof", "no", "one")
		awaitAnswer(t, old, "OK", "replicaof", "127.0.0.1", next.port())
		awaitAnswer(t, old, "master_link_status:up", "info", "replication")
	}
	swap(first, second)
	for range 2 { // on the old connection, and on a new one
		wantWaiting(t, s.Handle(t.Context(), events[1]), dispatch.ScopeReceiver, "READONLY")
	}
	swap(second, first)
	awaitDelivery(t, s, events[1])
	checkArrived(t, first.Read(t), 2)
}

// Only one of the two primaries has a replica.
func TestRedisClusterWithAReplica(t *testing.T) {
	t.Parallel()
	orders := startNode(t, nil)
	others := startNode(t, orders)
	replica := startNode(t, orders)
	slot := redisClient(t, orders).ClusterKeySlot(t.Context(), "outbox.event.order").Val()
	awaitAnswer(t, orders, "OK", "cluster", "addslots", slot)
	awaitAnswer(t, others, "OK", "cluster", "addslotsrange", 0, slot-1, slot+1, 16383)
	awaitAnswer(t, replica, "OK", "cluster", "replicate", redisClient(t, orders).ClusterMyID(t.Context()).Val())
	awaitInSync(t, orders, replica)
	for _, b := range []*Broker{orders, others} {
		awaitAnswer(t, b, "cluster_state:ok", "cluster", "info")
		addRedisUsers(t, b, "+cluster|slots +command")
	}
	s := open(t, "redis://sender:secret@"+others.server)
	must(t, s.Handle(t.Context(), newEvent("order")))
	receive(t, orders.Address).await(t, 1)

	replica.Freeze()
	must(t, s.Handle(t.Context(), newEvent("invoice")))
	wantWaiting(t, s.Handle(t.Context(), newEvent("order")), dispatch.ScopeReceiver, "0 of 1 replicas")
	replica.Stop()
	awaitDelivery(t, s, newEvent("order"))
}
