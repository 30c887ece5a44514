package brokertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	natsclient "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/outbox/outbox/internal/lab/testrig/pgtest"
	"github.com/outbox/outbox/internal/lab/testrig/tier"
	"github.com/outbox/outbox/sink"
)

const underLoadEvents = 10_000

// underLoad publishes for five seconds, and injects a fault after one second. All events must be
// delivered without using an attempt, and a source must receive them.
func underLoad(t *testing.T, address string, fault func()) {
	db := pgtest.Database(t)
	deliver(t, db, open(t, address))
	r := receive(t, address)
	const each = 100
	for done := 0; done < underLoadEvents; done += each {
		_, err := db.Pool.Exec(t.Context(), publish, done+1, done+each, 10)
		must(t, err)
		if done == underLoadEvents/5 {
			waitUntil(t, db, done/2, "published_at IS NOT NULL")
			fault()
		}
		time.Sleep(50 * time.Millisecond) // the pace of the load
	}
	waitUntil(t, db, underLoadEvents, "published_at IS NOT NULL AND retry_count = 0")
	r.await(t, underLoadEvents)
	r.end()
}

// natsNode names the environment variable that makes the test binary run as a NATS server. It holds
// the path of the configuration file.
const natsNode = "OUTBOX_TEST_NATS_NODE"

func serveNATSUntilKilled(file string) {
	opts, err := server.ProcessConfigFile(file)
	if err != nil {
		panic(err)
	}
	s, err := server.NewServer(opts)
	if err != nil {
		panic(err)
	}
	s.Start()
	select {}
}

func TestOutagesNATSLeader(t *testing.T) {
	tier.In(t, tier.Outages)
	t.Parallel()
	var hosts, routes []string
	for range 3 {
		hosts = append(hosts, fmt.Sprint("127.0.0.1:", freePort(t)))
		routes = append(routes, fmt.Sprint("127.0.0.1:", freePort(t)))
	}
	kill := make(map[string]func())
	for i, host := range hosts {
		dir := t.TempDir()
		name := fmt.Sprint("node", i)
		must(t, os.WriteFile(dir+"/conf", fmt.Appendf(nil, `server_name: %s, listen: %q, jetstream: {store_dir: %q}, cluster: {name: test, listen: %q, routes: ["nats://%s"]}`+"\n",
			name, host, dir, routes[i], strings.Join(routes, `", "nats://`)), 0o600))
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), natsNode+"="+dir+"/conf")
		cmd.Stderr = os.Stderr
		must(t, cmd.Start())
		kill[name] = func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}
		t.Cleanup(kill[name])
	}
	address := "nats://" + strings.Join(hosts, ",")
	pgtest.Eventually(t, func() error {
		conn, err := natsclient.Connect(address)
		conn.Close()
		return err
	})
	js := jetStream(t, address)
	var stream jetstream.Stream
	pgtest.Eventually(t, func() (err error) {
		stream, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}, Replicas: 3, AllowBatchPublish: true})
		return err
	})
	underLoad(t, address, func() {
		info, err := stream.Info(t.Context())
		must(t, err)
		kill[info.Cluster.Leader]()
	})
	checkArrived(t, readNATS(t, js), underLoadEvents)
}

// Sentinel promotes the replica while the old primary still accepts writes, which are then lost.
func TestOutagesRedisSentinel(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	t.Run("declared", func(t *testing.T) { sentinelFailover(t, "&replicas=1") })
	t.Run("counted", func(t *testing.T) { sentinelFailover(t, "") })
}

func sentinelFailover(t *testing.T, option string) {
	old := startRedisWith(t, "--repl-diskless-sync-delay", "0")
	next := startRedisWith(t, "--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", old.port())
	awaitAnswer(t, next, "master_link_status:up", "info", "replication")
	file := filepath.Join(t.TempDir(), "conf")
	password := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(file, []byte("sentinel monitor main 127.0.0.1 "+old.port()+" 1\n"), 0o600))
	must(t, os.WriteFile(password, []byte("pw"), 0o600))
	sentinel := startRedisWith(t, file, "--sentinel")
	awaitAnswer(t, sentinel, "master-link-status:ok", "sentinel", "replicas", "main")
	wantError(t, openUnchecked(t, sentinel.Address).(sink.Checker).Check(t.Context()), "is a sentinel")
	operator := redisClient(t, sentinel)
	must(t, operator.ACLSetUser(t.Context(), "default", ">pw").Err())
	underLoad(t, sentinel.Address+"?primary=main&sentinel-password-file="+password+option, func() {
		must(t, operator.Do(t.Context(), "sentinel", "failover", "main").Err())
	})
	awaitAnswer(t, next, "role:master", "info", "replication")
	checkArrived(t, next.Read(t), underLoadEvents)
}

func TestOutagesRedisCluster(t *testing.T) {
	tier.In(t, tier.Outages, tier.Brokers)
	t.Parallel()
	t.Run("declared", func(t *testing.T) { clusterFailover(t, "?replicas=1") })
	t.Run("counted", func(t *testing.T) { clusterFailover(t, "") })
}

func clusterFailover(t *testing.T, option string) {
	old := startNode(t, nil)
	next := startNode(t, old)
	awaitAnswer(t, old, "OK", "cluster", "addslotsrange", 0, 16383)
	awaitAnswer(t, next, "OK", "cluster", "replicate", redisClient(t, old).ClusterMyID(t.Context()).Val())
	awaitAnswer(t, next, "master_link_status:up", "info", "replication")
	awaitAnswer(t, old, "slave", "cluster", "nodes")
	for _, b := range []*Broker{old, next} {
		addRedisUsers(t, b, "+cluster|slots +command")
	}
	awaitAnswer(t, old, "cluster_state:ok", "cluster", "info")
	sender := "redis://sender:secret@" + old.server
	wantNotReady(t, sender+"?replicas=2", "1 of 2 replicas")
	open(t, sender+"?replicas=1")
	underLoad(t, old.Address+option, func() { awaitAnswer(t, next, "OK", "cluster", "failover") })
	awaitAnswer(t, next, "role:master", "info", "replication")
	checkArrived(t, next.Read(t), underLoadEvents)
}
