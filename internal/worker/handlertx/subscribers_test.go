package handlertx_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outbox/outbox"
	"github.com/outbox/outbox/internal/lab/testrig/expect"
)

func TestSharePools(t *testing.T) {
	t.Parallel()
	l := newLedger(t, 0)
	for name, c := range map[string]struct {
		subscriptions []string // each is a subscriber, and the database of its handler
		size          int32    // of the service's pool
		concurrency   int      // of the worker
		limits, log   string   // A limit of 0 leaves the worker's concurrency.
	}{
		"a subscriber gets half of the pool, and one waiting call": {[]string{"a pool"}, 8, 16, "[5]", "pool_shared"},
		"a concurrency that fits stays":                            {[]string{"a pool"}, 8, 4, "[0]", ""},
		"other subscribers keep their concurrency":                 {[]string{"a pool", "b none"}, 8, 16, "[5 0]", "pool_shared"},
		"a subscriber with other handlers keeps its concurrency":   {[]string{"a pool", "a none"}, 8, 16, "[0]", "pool_shared"},
		"an own type counts against the service's pool":            {[]string{"a own"}, 8, 16, "[5]", "pool_shared"},
		"an unlimited sql.DB counts against the service's pool":    {[]string{"a unlimited"}, 8, 16, "[5]", "pool_shared"},
		"the largest pool of a subscriber decides":                 {[]string{"a twenty", "a pool"}, 8, 16, "[11]", "pool_shared"},
		"a pool needs more connections than subscribers": {
			[]string{"a pool", "b pool"}, 2, 1, "[0 0]", "pool_too_small",
		},
		"each pool that is too small gets one warning": {
			[]string{"a pool", "a pool", "b pool", "c other", "d other", "e twenty"}, 2, 1, "[0 0 0 0 0]", "pool_too_small, pool_too_small",
		},
	} {
		l.simulate(name, 0, func(t *testing.T, s *service) {
			s.config.MaxConns = c.size
			handlers := map[string]outbox.Handler{"pool": s.handler("pool", succeed)}
			s.ServicePool = s.pool
			handlers["none"] = wrapped(handlers["pool"])
			handlers["other"] = outbox.TypedTx(s.newPool(), bookFunc(succeed).onPGX)
			handlers["own"] = s.handler("own type", succeed)
			handlers["unlimited"] = s.handler("pgx", succeed)
			s.db.SetMaxOpenConns(0)
			handlers["twenty"] = s.handler("pgx", succeed)
			s.db.SetMaxOpenConns(20)
			for i, subscription := range c.subscriptions {
				subscriber, database, _ := strings.Cut(subscription, " ")
				s.subscribeTo(fmt.Sprint("Type", i), subscriber, handlers[database])
			}
			var limits []int
			for _, limit := range s.SharePools(s.dispatcher, c.concurrency) {
				limits = append(limits, limit.Concurrency)
			}
			expect.Equal(t, "the subscribers' concurrency", fmt.Sprint(limits), c.limits)
			expect.Equal(t, "log", s.logged(), c.log)
		})
	}
}

func TestWhichHandlersShareTransactions(t *testing.T) {
	t.Parallel()
	newLedger(t, 0).simulate("those of one subscriber and pool that ask for it", 0, func(t *testing.T, s *service) {
		pool := s.newPool()
		book := bookFunc(succeed).onPGX
		s.subscribeTo("Alone", "ledger", outbox.TypedTx(pool, book))
		s.subscribeTo("Paid", "ledger", outbox.TypedTxBatch(pool, book))
		s.subscribeTo("Refunded", "ledger", outbox.TypedTxBatch(pool, book))
		s.subscribeTo("Elsewhere", "ledger", outbox.TypedTxBatch(s.newPool(), book))
		paid := s.dispatcher.SharedTx(0, "Paid")
		expect.Equal(t, "TypedTx shares", s.dispatcher.SharedTx(0, "Alone") != nil, false)
		expect.Equal(t, "TypedTxBatch shares", paid != nil, true)
		expect.Equal(t, "handlers of one pool share with each other", s.dispatcher.SharedTx(0, "Refunded") == paid, true)
		expect.Equal(t, "handlers of two pools share with each other", s.dispatcher.SharedTx(0, "Elsewhere") == paid, false)
	})
}
