package handlertx_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outbox/outbox/internal/lab/testrig/expect"
	"github.com/outbox/outbox/internal/worker/handlertx"
)

func TestMonitors(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	// monitor returns the monitors of a worker, whose two subscribers have one pool of their own.
	monitor := func(s *service, database string) handlertx.Monitors {
		h := s.handler(database, succeed)
		s.subscribeTo("Paid", "ledger", h)
		s.subscribeTo("Paid", "mail", h)
		return s.NewMonitors(s.newPool())
	}

	for database, setting := range map[string]string{"pool": "pool_max_conns", "pgx": "SetMaxOpenConns"} {
		l.simulate(database+": a full pool is logged once, and so is its recovery", 0, func(t *testing.T, s *service) {
			monitors := monitor(s, database)
			s.fill(5500 * time.Millisecond)
			go monitors.Run(t.Context())
			time.Sleep(4500 * time.Millisecond)
			expect.Error(t, monitors.Err(), "all its connections (2) are in use; raise "+setting)
			expect.Equal(t, "error of the worker's own pool", monitors.Main().Err(), nil)
			time.Sleep(5 * time.Second)
			expect.Equal(t, "error after the recovery", monitors.Err(), nil)
			expect.Equal(t, "log", s.logged(), "pool_full, pool_recovered")
		})
	}

	l.simulate("an interrupted check is no recovery", 0, func(t *testing.T, s *service) {
		s.subscribe(s.handler("pool", succeed))
		s.ServicePool = s.pool
		monitors := s.NewMonitors(s.pool)
		expect.Equal(t, "monitors for one pool", len(monitors), 1)
		s.fill(time.Minute)
		expect.Error(t, monitors.Main().Update(s.ctx), "pool is full")
		ended, cancel := context.WithCancel(s.ctx)
		cancel()
		expect.Error(t, monitors.Main().Update(ended), "pool is full")
	})

	l.simulate("a sql.DB is full only if it stays so while the server responds", 0, func(t *testing.T, s *service) {
		m := monitor(s, "pgx")[1]
		for _, limit := range []int{0, 2} {
			s.db.SetMaxOpenConns(limit)
			expect.Equal(t, "error for an unused pool", m.Update(s.ctx), nil)
			expect.Equal(t, "connections that its check has opened", s.db.Stats().OpenConnections, 0)
		}
		s.fill(500 * time.Millisecond)
		expect.Equal(t, "error for a pool that is briefly full", m.Update(s.ctx), nil)
		synctest.Wait()
		expect.Equal(t, "connections that the check has kept", s.db.Stats().InUse, 0)
		s.fill(time.Minute)
		s.silent.Store(true)
		expect.Equal(t, "error while the server is silent", m.Update(s.ctx), nil)
	})
}
