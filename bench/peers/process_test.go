package peers

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"runtime/pprof"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox/internal/lab/measure/child"
	"github.com/outbox/outbox/internal/lab/testrig/netcut"
)

const (
	// consumerVariable names a candidate. If it is set, the test binary runs as its consumer.
	consumerVariable = "OUTBOX_PEERS_CONSUMER"
	// addressVariable holds the consumer's connection URL.
	addressVariable = "OUTBOX_PEERS_ADDRESS"
	// groupVariable holds the name of the consumer's group.
	groupVariable = "OUTBOX_PEERS_GROUP"
	// profileVariable optionally names a file for the consumer's CPU profile.
	profileVariable = "OUTBOX_PEERS_PROFILE"
)

// call records when a handler started in a consumer's process.
type call struct {
	Event    int
	UnixNano int64 // processes have only the wall clock in common
}

// firstBegin is the Event of the call that records setup.begin.
const firstBegin = -1

// consumerProcess is a consumer in a child process, so that its CPU time is measured separately.
type consumerProcess struct {
	*child.Process
	group   string
	answers *json.Decoder
	early   []call // the calls before the consumer was ready, until newCalls returns them
}

// startConsumer runs a consumer until the test ends. It returns when the consumer is ready.
func startConsumer(tb testing.TB, c candidate, group, address, profile string) *consumerProcess {
	tb.Helper()
	p := startProcess(tb, c, group, address, profile)
	p.early = p.newCalls(tb)
	return p
}

// startProcess starts the process of a consumer, and stops it when the test ends.
func startProcess(tb testing.TB, c candidate, group, address, profile string) *consumerProcess {
	tb.Helper()
	variables := []string{consumerVariable + "=" + c.String(), addressVariable + "=" + address, groupVariable + "=" + group}
	if profile != "" && c.peer == "outbox" {
		variables = append(variables, profileVariable+"="+profile+"."+c.settings+".prof")
	}
	process, err := child.Start(variables...)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		err := process.Stop()
		if err != nil {
			tb.Errorf("the consumer: %v", err)
		}
	})
	return &consumerProcess{Process: process, group: group, answers: json.NewDecoder(process.Output)}
}

// addressAt returns a connection URL for the database that adds roundTrip to every round trip.
func (d *database) addressAt(tb testing.TB, roundTrip time.Duration) string {
	tb.Helper()
	if roundTrip == 0 {
		return d.url
	}
	network, target := d.serverAddress()
	proxy := netcut.New(tb, network, target)
	proxy.Delay(roundTrip / 2)
	return d.addressThrough(tb, proxy.Addr())
}

// serverAddress returns the server's address for net.Dial.
func (d *database) serverAddress() (network, address string) {
	server := d.pool.Config().ConnConfig
	return pgconn.NetworkAddress(server.Host, server.Port)
}

// addressThrough returns a connection URL for the database with the host and port of a proxy.
func (d *database) addressThrough(tb testing.TB, proxy string) string {
	tb.Helper()
	address, err := url.Parse(d.url)
	if err != nil {
		tb.Fatal(err)
	}
	query := address.Query()
	query.Del("host")
	query.Del("port")
	address.Host = proxy
	address.RawQuery = query.Encode()
	return address.String()
}

// newCalls returns the handler calls that it has not returned before.
func (p *consumerProcess) newCalls(tb testing.TB) (calls []call) {
	tb.Helper()
	_, err := fmt.Fprintln(p.Input)
	if err == nil {
		err = p.answers.Decode(&calls)
	}
	if err != nil {
		tb.Fatalf("ask the consumer: %v", err)
	}
	calls = append(p.early, calls...)
	p.early = nil
	return calls
}

// serveConsumer answers each line of its input with the new handler calls, until the input ends. A
// guest writes its figures instead.
func serveConsumer(ctx context.Context, name string) error {
	all := slices.Concat(everySystem(), everyScene(), typedSubscribers, txSubscribers, busyWriters, metered(), everyGuest(), []candidate{quietIdle, quietPaused})
	i := slices.IndexFunc(all, func(c candidate) bool { return c.String() == name })
	if i < 0 {
		return fmt.Errorf("%s: there is no candidate %q", consumerVariable, name)
	}
	at := all[i].setupAt(os.Getenv(addressVariable))
	at.migrated = true
	at.groups = []string{os.Getenv(groupVariable)}
	endProfile, err := beginProfile(os.Getenv(profileVariable))
	if err != nil {
		return err
	}
	defer endProfile()
	if all[i].scene.guest != nil {
		return serveGuest(ctx, all[i], at)
	}
	var mu sync.Mutex
	var calls []call
	record := func(n int) {
		c := call{Event: n, UnixNano: time.Now().UnixNano()}
		mu.Lock()
		defer mu.Unlock()
		calls = append(calls, c)
	}
	at.begin = sync.OnceFunc(func() { record(firstBegin) })
	s, err := all[i].open(ctx, at)
	if err != nil {
		return err
	}
	defer s.close()

	stop, err := s.start(ctx, record)
	if err != nil {
		return err
	}
	questions := bufio.NewScanner(os.Stdin)
	answers := json.NewEncoder(os.Stdout)
	for err == nil && questions.Scan() {
		mu.Lock()
		answer := calls
		calls = nil
		mu.Unlock()
		err = answers.Encode(answer)
	}
	return errors.Join(err, stop())
}

// beginProfile writes a CPU profile until end is called, unless path is empty.
func beginProfile(path string) (end func(), err error) {
	if path == "" {
		return func() {}, nil
	}
	file, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	end = func() {
		pprof.StopCPUProfile()
		_ = file.Close() // pprof reports a profile that is cut short
	}
	return end, pprof.StartCPUProfile(file)
}
