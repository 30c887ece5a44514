package peers

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox/outbox/internal/lab/measure/precise"
	"github.com/outbox/outbox/internal/lab/measure/stats"
)

const (
	// serviceSeconds is the length of a measurement.
	serviceSeconds = 5
	// usualRequestRate gives 100 requests, the fewest that have a p99. Requests keep their rate,
	// whether or not the earlier ones were answered.
	usualRequestRate = 20
	// clientQuery is the duration of each query of the clients that overload the pool.
	clientQuery = 10 * time.Millisecond
)

// service runs a [guestCase]. Its requests, clients, handlers and consumer share one pool.
type service struct {
	*guestCase
	pool  *pgxpool.Pool
	calls []atomic.Int64 // the successful calls of each subscriber
}

// serveGuest measures a service in this process, and writes the figures to the standard output. It
// leaves the consumer running, because a graceful stop takes seconds, and the process exits next.
func serveGuest(ctx context.Context, c candidate, at setup) error {
	pool, err := at.newPool(ctx, at.poolSize)
	if err != nil {
		return err
	}
	at.service = &service{guestCase: c.scene.guest, pool: pool, calls: make([]atomic.Int64, at.types)}
	consumer, err := c.open(ctx, at)
	if err != nil {
		return err
	}
	_, err = consumer.start(ctx, nil)
	if err != nil {
		return err
	}
	f, err := at.service.measure(ctx)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(f)
}

// call is the handler of a subscriber.
func (s *service) call(ctx context.Context, subscriber int) error {
	h := s.handlers[subscriber]
	time.Sleep(h.apiBefore)
	if h.query > 0 {
		err := s.query(ctx, h.query)
		if err != nil {
			return err
		}
	}
	time.Sleep(h.apiAfter)
	s.calls[subscriber].Add(1)
	return nil
}

// query occupies a connection of the pool for a duration.
func (s *service) query(ctx context.Context, d time.Duration) error {
	_, err := s.pool.Exec(ctx, "SELECT pg_sleep($1)", d.Seconds())
	return err
}

// overload is one client. It sends query after query, until one fails.
func (s *service) overload(ctx context.Context) (err error) {
	time.Sleep(s.clientsDelay)
	for err == nil {
		err = s.query(ctx, clientQuery)
	}
	return fmt.Errorf("a client: %w", err)
}

// measure sends the requests, and times each from the moment that it was due. The consumer and the
// clients keep running until the last one is answered.
func (s *service) measure(ctx context.Context) (figures, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	for range s.clients {
		go func() { fail(s.overload(ctx)) }()
	}
	var mu sync.Mutex
	var took stats.Durations
	var requests sync.WaitGroup
	began := time.Now()
	before := s.countCalls()
	rate := cmp.Or(s.requestRate, usualRequestRate)
	for n := range serviceSeconds * rate {
		due := began.Add(time.Duration(n+1) * time.Second / time.Duration(rate))
		precise.Sleep(time.Until(due))
		requests.Go(func() {
			_, err := s.pool.Exec(ctx, "SELECT 1")
			if err != nil {
				fail(fmt.Errorf("a request: %w", err))
			}
			mu.Lock()
			defer mu.Unlock()
			took.Add(time.Since(due))
		})
	}
	f := s.callRates(before, time.Since(began))
	requests.Wait()
	f.addPercentiles("", &took)
	f.addPeakMemory()
	return f, errors.Join(context.Cause(ctx), s.checkBacklog())
}

func (s *service) countCalls() (counts []int64) {
	for i := range s.calls {
		counts = append(counts, s.calls[i].Load())
	}
	return counts
}

// callRates returns the calls a second since an earlier count.
func (s *service) callRates(before []int64, elapsed time.Duration) figures {
	f := figures{}
	for i, count := range s.countCalls() {
		rate := float64(count-before[i]) / elapsed.Seconds()
		f["calls/s"] += rate
		kind := s.handlers[i].kind
		if kind != "" {
			f[kind+"calls/s"] += rate
		}
	}
	return f
}

// checkBacklog fails if a subscriber has come so near to the end of its backlog that it may have
// lacked events.
func (s *service) checkBacklog() error {
	_, each := s.backlog()
	for i, count := range s.countCalls() {
		if count > int64(each)*9/10 {
			return fmt.Errorf("the backlog is too small: subscriber %d has handled %d of %d events", i, count, each)
		}
	}
	return nil
}

// addPeakMemory adds the largest resident set size that this process has had. It needs Linux: see
// proc_pid_status(5).
func (f figures) addPeakMemory() {
	status, _ := os.ReadFile("/proc/self/status") // Without the file, the figure is omitted.
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kB float64
	_, err := fmt.Sscanf(peak, "%f kB", &kB)
	if err == nil {
		f["peak-MiB"] = kB / 1024
	}
}
