package measure

import (
	"context"
	"math/rand/v2"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/migrations"
	"github.com/outbox/outbox/poller"
)

// Proxy forwards connections to the server.
type Proxy interface {
	Addr() string
	// Blackhole stops all traffic on existing and new connections, until Heal is called.
	Blackhole()
	Heal()
}

// Silent returns a workload that measures the maximum latency after the connections to
// Config.ListenURL stop responding. The pool's connections keep working.
func Silent(newProxy func(network, target string) Proxy) Workload {
	const rate = 50
	return Workload{Name: "Silent", Budget: 4 * time.Second, run: func(ctx context.Context, t *trial) ([]Figure, error) {
		server := t.server.config.ConnConfig
		proxy := newProxy(pgconn.NetworkAddress(server.Host, server.Port))
		a, db, err := newLatencyArm(ctx, t, migrations.NotifyGated)
		if err != nil {
			return nil, err
		}
		address := url.URL{Scheme: "postgres", User: url.UserPassword(server.User, server.Password), Host: proxy.Addr(), Path: db.Name}
		err = a.start(ctx, t, db, outbox.Config{ListenURL: address.String()})
		if err != nil {
			return nil, err
		}
		// Start the outage at a random point between two polls.
		if err := a.publishBySchedule(ctx, schedule(rate, rand.N(poller.DefaultPollInterval), 0)); err != nil {
			return nil, err
		}
		a.reset()
		proxy.Blackhole()
		defer proxy.Heal()
		if err := a.publishBySchedule(ctx, schedule(rate, t.budget, 1)); err != nil {
			return nil, err
		}
		return []Figure{{Unit: "max-us", Value: a.fromCommit.At(100)}}, nil
	}}
}
