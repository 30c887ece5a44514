package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	redisclient "github.com/redis/go-redis/v9"

	"github.com/outbox/outbox/internal/lab/testrig/installed"
	"github.com/outbox/outbox/sink/brokertest/internal/child"
)

func startRedis(t testing.TB) *Broker { return startRedisWith(t) }

// redisProgram returns the binary that OUTBOX_TEST_REDIS names, or redis-server by default.
func redisProgram(t testing.TB) string {
	onlyFor(t, "redis")
	return installed.Program(t, cmp.Or(os.Getenv("OUTBOX_TEST_REDIS"), "redis-server"))
}

// startRedisWith runs Redis. The arguments in first precede the standard ones.
func startRedisWith(t testing.TB, first ...string) *Broker {
	program := redisProgram(t)
	dir := t.TempDir()
	port := freePort(t)
	server := fmt.Sprintf("127.0.0.1:%d", port)
	client := redisclient.NewClient(&redisclient.Options{Addr: server, ReadTimeout: time.Minute})
	var process child.Process
	b := &Broker{server: server, Address: "redis://" + server + "/0"}
	b.Start = func() {
		// With everysec, a slow disk makes Redis answer before it writes, and a kill loses entries.
		args := []string{"--port", fmt.Sprint(port), "--bind", "127.0.0.1", "--dir", dir, "--appendonly", "yes", "--appendfsync", "no", "--save", ""}
		if b.Password != "" {
			args = append(args, "--user", "default", "off", "--user", "outbox", "on", ">"+b.Password, "~*", "&*", "+@all")
		}
		cmd := exec.Command(program, slices.Concat(first, args)...)
		if err := process.Launch(cmd, filepath.Join(dir, "log")); err != nil {
			t.Error(err)
		}
		for range 3000 {
			if err := client.Ping(context.Background()).Err(); err == nil || redisclient.HasErrorPrefix(err, "NOAUTH") {
				return
			}
			time.Sleep(20 * time.Millisecond)
		}
		t.Error("redis-server is not ready")
	}
	b.Stop = process.Kill
	b.Freeze = process.Freeze
	b.Thaw = process.Thaw
	limit := func(t testing.TB, bytes string) {
		t.Helper()
		must(t, client.ConfigSet(t.Context(), "maxmemory", bytes).Err())
	}
	b.Fill = func(t testing.TB) { limit(t, "1") }
	b.Drain = func(t testing.TB) { limit(t, "0") }
	// A string at the key of the stream for "order" makes writes fail until that type is allowed.
	b.Allow = func(t testing.TB, aggregateTypes ...string) {
		t.Helper()
		must(t, client.Set(t.Context(), "outbox.event.order", "no stream", 0).Err())
		for _, name := range aggregateTypes {
			must(t, client.Del(t.Context(), "outbox.event."+name).Err())
		}
	}
	b.Read = func(t testing.TB) (list []Message) {
		t.Helper()
		keys, err := client.Keys(t.Context(), "outbox.event.*").Result()
		must(t, err)
		for _, key := range keys {
			entries, err := client.XRange(t.Context(), key, "-", "+").Result()
			must(t, err)
			for _, e := range entries {
				m := Message{Headers: map[string]string{}}
				for name, value := range e.Values {
					m.Headers[name] = value.(string)
				}
				m.Body = m.Headers["data"]
				list = append(list, m)
			}
		}
		return list
	}
	b.Start()
	t.Cleanup(func() {
		b.Stop()
		_ = client.Close()
	})
	return b
}
